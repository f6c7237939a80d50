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
	"example.com/distlock/internal/core/lease"
	"example.com/distlock/internal/share"
	"example.com/distlock/zkbackend/internal/conn"
)

// A session is a ZooKeeper session with the locks that it carries.
type session struct {
	*conn.Session
	backend *backend
	tree    *tree

	hasHeartbeat atomic.Bool // its node has been created

	mu      sync.Mutex
	nodes   map[string]*lock   // this session's locks, by the paths of their nodes and twins
	waiters map[string][]*lock // this session's waiting locks, by the paths that they watch
	orphans []orphan
	sizes   map[string]int // of the paths of all nodes that may exist, by lock.id; see maxSessionSize
	size    int            // their sum

	// Paths of the nodes of granted locks, for watchNodes.
	granted, grantedBefore []string
}

// OpenSession implements driver.SessionDriver.
func (b *backend) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	s := b.newSession(b.ensemble, ttl)
	s.HasLocks = true
	if err := s.Open(ctx); err != nil {
		return nil, driver.Expiry{}, err
	}
	return s, s.Expiry(), nil
}

func (b *backend) newSession(e *conn.Ensemble, ttl time.Duration) *session {
	s := &session{backend: b, tree: b.tree, nodes: make(map[string]*lock), waiters: make(map[string][]*lock), sizes: make(map[string]int)}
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
	if s.hasHeartbeat.Load() {
		sent = time.Now()
		if err = c.Apply(conn.Touch(path)); !errors.Is(err, zk.ErrNoNode) {
			return sent, err
		}
	}
	sent = time.Now()
	err = s.tree.createHeartbeat(c, path)
	s.hasHeartbeat.Store(err == nil)
	return sent, err
}

// track registers l, so that NodeDeleted can report the deletion of its node to it.
func (s *session) track(l *lock, first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l.tracked = l.pair
	for _, path := range l.paths() {
		s.nodes[path] = l
	}
	l.mayHold, l.gone = first, false
}

// untrack undoes track, and removes l from the waiters.
func (s *session) untrack(l *lock) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forget(l)
	l.stopWaiting()
	l.mayHold, l.granted = false, false
}

// forget removes l from s.nodes. The caller holds s.mu.
func (s *session) forget(l *lock) {
	for _, path := range l.tracked.paths() {
		if s.nodes[path] == l {
			delete(s.nodes, path)
		}
	}
}

// loseNode takes the lock or the place from the node's owner, if that is in this session. The caller holds s.mu.
func (s *session) loseNode(path string) {
	l := s.nodes[path]
	if l == nil {
		return
	}
	s.forget(l)
	l.gone = true
	l.wakeUp()
	switch {
	case !l.granted:
	case l.tracked.twin == "":
		l.request.Lost(errNodeDeleted)
	default: // the other one of the pair may still keep rivals out
		l.request.Lost(lease.RemainsError{Err: errNodeDeleted})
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
	for path, l := range s.nodes {
		if l.granted && path == l.tracked.path {
			l.request.Lost(why)
		}
	}
}

// watchDelay is how long a lock is held, at least, before its node is watched. A watch costs
// a request and an event, which short locks need not pay for.
const watchDelay = 100 * time.Millisecond

// watchLater makes watchNodes watch nodes. The caller holds s.mu.
func (s *session) watchLater(paths ...string) {
	if len(s.granted) == 0 && len(s.grantedBefore) == 0 {
		time.AfterFunc(watchDelay, s.watchNodes)
	}
	s.granted = append(s.granted, paths...)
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

var errSessionFull = conn.Permanent("too many locks: the paths of one session would exceed %d bytes", maxSessionSize)

// Reserve implements optional.BoundedSession. So a Client opens another session when this one is full.
func (s *session) Reserve(r driver.Request, limit int) bool {
	return s.reserve(r.Owner, s.tree.lock(r.Name), share.Tag(r.Owner, limit))
}

// reserve adds the node of owner in dir and its twin to the size of the session, unless an earlier call with
// this id has done so. It reports whether they fit.
func (s *session) reserve(id, dir, owner string) bool {
	const each, number = 4 + 1, 11 // the length of the path and a slash, and the longest sequence number
	size := 2*(each+len(dir)) + len(nodePrefix(owner)) + number + len(twinName(owner))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sizes[id] > 0 {
		return true
	}
	if s.size+size > maxSessionSize {
		return false
	}
	s.sizes[id], s.size = size, s.size+size
	return true
}

// unreserve undoes reserve. It is called when the lock has no node.
func (s *session) unreserve(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.size -= s.sizes[id]
	delete(s.sizes, id)
}
