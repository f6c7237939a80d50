package zkbackend

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/lease"
	"example.com/distlock/zkbackend/internal/conn"
)

// A session is a ZooKeeper session with the locks that it carries.
type session struct {
	*conn.Session
	backend *backend
	tree    *tree
	pollers atomic.Int64 // running calls of pollListed

	mu      sync.Mutex
	nodes   map[string]*lock   // this session's locks, by the path of their node
	waiters map[string][]*lock // this session's waiting locks, by the paths that they watch
	size    int                // of the paths of all nodes that may exist; see maxSessionSize
	orphans []orphan

	// Paths of the nodes of granted locks, for watchNodes.
	granted, grantedBefore []string
}

// OpenSession implements driver.SessionDriver.
func (b *backend) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	s := b.newSession(b.ensemble, ttl)
	if err := s.Open(ctx); err != nil {
		return nil, driver.Expiry{}, err
	}
	return s, s.Expiry(), nil
}

func (b *backend) newSession(e *conn.Ensemble, ttl time.Duration) *session {
	s := &session{backend: b, tree: b.tree, nodes: make(map[string]*lock), waiters: make(map[string][]*lock)}
	s.Session = e.NewSession(ttl, s)
	return s
}

// Renew sends a heartbeat. It takes three to prove that the leader has extended the session; see
// internal/conn/heartbeat.go. If another one would complete a proof, Renew sends it at once, so that a proof
// is at most about half a session timeout old. Its error does not matter, since the first has renewed the session.
func (s *session) Renew(ctx context.Context) (driver.Expiry, error) {
	err := s.Do(ctx, func(c *conn.Conn) error {
		again, err := s.heartbeat(c)
		if err == nil && again {
			_, _ = s.heartbeat(c)
		}
		return err
	})
	if err != nil {
		return driver.Expiry{}, err
	}
	return s.Expiry(), nil
}

// heartbeat writes a heartbeat, and reports whether another one would complete a proof.
func (s *session) heartbeat(c *conn.Conn) (again bool, err error) {
	sent, err := s.writeHeartbeat(c)
	if err != nil {
		return false, err
	}
	return c.RecordHeartbeat(sent), nil
}

// writeHeartbeat writes to the session's heartbeat node, and returns the send time.
func (s *session) writeHeartbeat(c *conn.Conn) (sent time.Time, err error) {
	path := s.tree.heartbeat(s.ID())
	sent = time.Now()
	if err = c.Apply(conn.Touch(path)); errors.Is(err, zk.ErrNoNode) {
		sent = time.Now()
		err = s.tree.create(c, path, nil, zk.FlagEphemeral)
	}
	return sent, err
}

// track registers l, so that NodeDeleted can report the deletion of its node to it.
func (s *session) track(l *lock, first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes[l.path] = l
	l.mayHold, l.gone = first, false
}

// untrack undoes track, and removes l from the waiters.
func (s *session) untrack(l *lock) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.nodes[l.path] == l {
		delete(s.nodes, l.path)
	}
	l.stopWaiting()
	l.mayHold, l.granted = false, false
}

// loseNode takes the lock or the place from the node's owner, if that is in this session. The caller holds s.mu.
func (s *session) loseNode(path string, why error) {
	if l := s.nodes[path]; l != nil {
		delete(s.nodes, path)
		l.gone = true
		l.wakeUp()
		if l.granted {
			l.request.Lost(why)
		}
	}
}

// Lost implements conn.Handler. It tells the holders that their locks are lost.
func (s *session) Lost(why error) {
	if errors.Is(why, conn.ErrTimeoutReduced) {
		why = lease.RemainsError{Err: why} // distlock calls End when the holders have stopped
	}
	s.Stop(why) // so that no further lock is granted
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.nodes {
		if l.granted {
			l.request.Lost(why)
		}
	}
}

// watchDelay is how long a lock is held, at least, before its node is watched. A watch costs
// a request and an event, which short locks need not pay for.
const watchDelay = 100 * time.Millisecond

// watchLater makes watchNodes watch a node. The caller holds s.mu.
func (s *session) watchLater(path string) {
	if len(s.granted) == 0 && len(s.grantedBefore) == 0 {
		time.AfterFunc(watchDelay, s.watchNodes)
	}
	s.granted = append(s.granted, path)
}

// watchNodes watches the nodes of the locks that were granted before the last call and that
// are still held. It runs every watchDelay while there are new locks.
func (s *session) watchNodes() {
	s.mu.Lock()
	held := slices.DeleteFunc(s.grantedBefore, func(path string) bool { return s.nodes[path] == nil })
	s.grantedBefore, s.granted = s.granted, nil
	if len(s.grantedBefore) > 0 && s.Context().Err() == nil {
		time.AfterFunc(watchDelay, s.watchNodes)
	}
	s.mu.Unlock()
	if len(held) == 0 {
		return
	}
	if c, err := s.Conn(s.Context()); err == nil { // fails only if the session ends
		s.watchOwn(c, held)
	}
}

// watchOwn watches nodes of the session. The session must not be renewed while one of them
// may be gone unnoticed. So an error closes the connection, and session.SetUp tries again.
func (s *session) watchOwn(c *conn.Conn, paths []string) {
	err := conn.ForNodes(len(paths), func(i int) error {
		_, err := c.Watch(paths[i])
		if errors.Is(err, zk.ErrNoAuth) { // the node exists, and another connection would not help
			s.mu.Lock()
			defer s.mu.Unlock()
			s.watchLater(paths[i])
			return nil
		}
		return err
	})
	if err != nil {
		c.Close()
	}
}

// maxSessionSize limits the total size of the paths of a session's nodes, in bytes. ZooKeeper
// ends a session with one transaction that lists them all. By default, servers cannot read a
// transaction of more than 2 MiB, but the leader writes it nevertheless. Then it loses its
// followers, and cannot start again from its own log. See ZOOKEEPER-4306.
//
// ZooKeeper 3.8 fails in this way with 2.2 MB. Deleting the nodes before Close would not be enough, since
// a session also ends after a crash.
const maxSessionSize = 2_000_000

// reserve adds l's node to the size of the session, unless an earlier call has done so.
func (l *lock) reserve() error {
	if l.size > 0 {
		return nil
	}
	const extra = 4 + 1 + 11 // the length of the path, a slash, and the longest sequence number
	size := len(l.dir) + len(nodePrefix(l.request.Owner)) + extra
	s := l.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.size+size > maxSessionSize {
		return conn.Permanent("too many locks: their paths would exceed %d bytes; use shorter names or several Clients", maxSessionSize)
	}
	s.size += size
	l.size = size
	return nil
}

// unreserve undoes reserve. It is called when l has no node.
func (l *lock) unreserve() {
	l.session.mu.Lock()
	defer l.session.mu.Unlock()
	l.session.size -= l.size
	l.size = 0
}
