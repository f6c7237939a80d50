package zkbackend

import (
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/share"
	"example.com/distlock/zkbackend/internal/conn"
)

// This file deals with requests whose outcome is unknown. The name of each node has an ID that its attempt
// has chosen, so the attempt can find the node after a lost reply.

// settle resolves what earlier calls have left open. Afterwards l has a usable node, or none.
//
// If a call has failed to leave the queue, its deletion may still arrive, as the creation of an orphan
// does. So settle deletes that node.
func (l *lock) settle(c *conn.Conn) error {
	if l.maybeDeleted && l.path != "" {
		if err := l.delete(c); err != nil && !errors.Is(err, driver.ErrNotHeld) {
			return err
		}
	}
	if !l.maybeCreated {
		return nil
	}
	return l.findNode(c)
}

// findNode looks for the node that an unanswered request may have created. That request was
// sent on an earlier connection. If it has created a node, then c's server knows it, since
// session.SetUp has made this server catch up with the leader. If not, it can still do so
// in one rare case; see type orphan.
func (l *lock) findNode(c *conn.Conn) error {
	nodes, err := contenders(c, l.dir)
	if err != nil {
		return err
	}
	l.pair = pair{}
	for _, n := range nodes {
		if n.owner != l.owner {
			continue
		}
		if err := l.reclaim(c, n); err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
	}
	if l.path == "" {
		return l.session.expectOrphan(c, l.dir, l.owner)
	}
	return nil
}

// reclaim makes a listed node l's own, unless it belongs to another session.
func (l *lock) reclaim(c *conn.Conn, n node) error {
	p, err := findPair(c, l.dir, n)
	if err != nil {
		return err
	}
	stat, err := c.Watch(p.paths()[0])
	switch {
	case errors.Is(err, zk.ErrNoNode) && p.twin != "", err == nil && p.path == "": // only the twin may be left
		return l.session.tree.deletePair(c, l.dir, p)
	case err == nil && stat.EphemeralOwner == l.session.ID():
		l.pair, l.czxid = p, stat.Czxid
	}
	return err
}

// nextOwner returns the owner ID for a new node. Each node of an attempt has a different one,
// since the server may repeat a number. Watches and late requests rely on a path that never
// returns once it is deleted.
func (l *lock) nextOwner() string {
	if l.owner == "" {
		return l.request.Owner
	}
	return share.Tag(rand.Text()[:22], l.limit) // as long as Request.Owner
}

// An orphan is a node that an unanswered request may still create, although its attempt has found
// none and has gone on. It would block its lock for as long as the session lives.
//
// The leader refuses a request unless the session is at the server that has forwarded it. But if
// that server's link to the leader has stalled, an abandoned handshake can move the session back
// there, and overtake the request. The session then has to reconnect, and looks for its orphans.
type orphan struct {
	dir, owner string
	since      time.Time
}

// orphanTime is far longer than syncLimit ticks, after which the leader drops a stalled link.
const orphanTime = 5 * time.Minute

// expectOrphan notes that c has not shown the node of owner in dir. It fails if c has ended, since
// the next connection may have looked for orphans already.
func (s *session) expectOrphan(c *conn.Conn, dir, owner string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := c.Err(); err != nil {
		return err
	}
	s.orphans = append(s.orphans, orphan{dir, owner, time.Now()})
	return nil
}

// deleteOrphans deletes the orphans that have appeared. c's server has caught up with the leader.
func (s *session) deleteOrphans(c *conn.Conn) error {
	s.mu.Lock()
	s.orphans = slices.DeleteFunc(s.orphans, func(o orphan) bool { return time.Since(o.since) > orphanTime })
	orphans := slices.Clone(s.orphans)
	s.mu.Unlock()
	return conn.ForNodes(len(orphans), func(i int) error {
		nodes, err := contenders(c, orphans[i].dir)
		for _, n := range nodes {
			if n.owner == orphans[i].owner {
				err = errors.Join(err, s.tree.deleteContender(c, orphans[i].dir, n))
			}
		}
		if errors.Is(err, conn.ErrDisconnected) {
			return err
		}
		return nil // a refusal must not cost the session its locks
	})
}
