package zkbackend

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/share"
	"example.com/distlock/zkbackend/internal/conn"
)

// A waiter is the part of a lock that knows its place in the queue.
type waiter struct {
	wake chan struct{} // tells Wait to check the state again

	// Set by findPlace.
	holder   string // path of the first node in the queue
	negative string // path of an older node that, by its number, comes after this one; see giveWay
	seen     seenNodes

	// Guarded by session.mu.
	predecessors []string // paths of the nodes of which at least one must go first; nil if unknown
	nextInLine   bool     // the lock is exclusive, and its predecessor is the only node before it
	watching     []string // paths under which session.waiters may have this lock
}

// Wait watches only the predecessors, so that a release of an exclusive lock wakes one waiter, or the
// readers behind it.
func (l *lock) Wait(ctx context.Context) (uint64, error) {
	for {
		number, granted, err := l.grant()
		if err == nil && !granted {
			err = l.session.Do(ctx, l.watchPredecessors)
		}
		if errors.Is(err, errNodeDeleted) {
			err = fmt.Errorf("%w: %w", driver.ErrNotHeld, err)
		}
		if granted || err != nil {
			return number, err
		}
		var stuck <-chan time.Time
		if l.negative != "" {
			stuck = time.After(renumberTime)
		}
		select {
		case <-stuck:
			return 0, l.giveWay(ctx)
		case <-l.wake:
		case <-l.session.Context().Done():
		case <-ctx.Done():
		}
	}
}

// findPlace finds out which nodes precede this one in the queue. If this node no longer
// exists, findPlace returns errNodeDeleted.
func (l *lock) findPlace(c *conn.Conn) error {
	nodes, err := readQueue(c, l.dir)
	if err != nil {
		return err
	}
	own := l.node()
	place := placeOf(own, nodes)
	if place < 0 {
		l.session.NodeDeleted(l.path)
		return errNodeDeleted
	}
	if nodes, err = l.seen.addHidden(c, l.dir, nodes[:place]); err != nil {
		return err
	}
	place = len(nodes)
	nodes = append(nodes, own)
	ahead := limitsOf(nodes[:place])
	if err := share.Check(l.limit, ahead...); err != nil {
		return err
	}
	l.holder, l.negative = l.dir+"/"+nodes[0].name, ""
	var predecessors []string
	from, to := share.Blockers(l.limit, ahead)
	for _, n := range nodes[from:to] {
		predecessors = append(predecessors, l.dir+"/"+n.name)
	}
	for _, n := range nodes[:place] {
		if n.seq < 0 && own.seq == math.MaxInt32 && from < to {
			l.negative = l.dir + "/" + n.name
			predecessors = []string{l.negative}
		}
	}

	l.session.mu.Lock()
	defer l.session.mu.Unlock()
	l.mayHold, l.nextInLine, l.predecessors = from == to, place == 1 && l.limit == share.Exclusive, predecessors
	if l.mayHold {
		l.seen = seenNodes{}
		l.stopWaiting()
	}
	return nil
}

// watchPredecessors watches the predecessors that have no watch yet. If they are unknown, it
// finds them instead and wakes Wait, which then calls watchPredecessors again.
//
// It also watches l's own node. Otherwise Wait could grant the lock although this node is gone.
//
// Unless it is next in line, a waiter reads the queue after its predecessor has left. It could read earlier
// by watching the node two places ahead. But that costs another read and another event, which slows short
// locks more than it helps long ones.
func (l *lock) watchPredecessors(c *conn.Conn) error {
	s := l.session
	s.mu.Lock()
	known, paths := l.predecessors != nil, []string{l.path}
	for _, path := range l.predecessors {
		if !slices.Contains(s.waiters[path], l) {
			s.waiters[path] = append(s.waiters[path], l)
			l.watching, paths = append(l.watching, path), append(paths, path)
		}
	}
	s.mu.Unlock()
	if !known {
		l.wakeUp()
		return l.findPlace(c)
	}
	err := conn.ForNodes(len(paths), func(i int) error {
		_, err := c.Watch(paths[i])
		return err
	})
	if err != nil { // l's node may be gone, so the predecessor's deletion must not grant the lock
		s.mu.Lock()
		defer s.mu.Unlock()
		l.mayHold, l.nextInLine = false, false
		l.stopWaiting()
	}
	return err
}

// NodeDeleted implements conn.Handler. It wakes the waiters behind the node, and tells the node's owner
// that it is lost.
func (s *session) NodeDeleted(path string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.waiters[path] {
		l.mayHold, l.predecessors = l.nextInLine, nil
		l.wakeUp()
	}
	delete(s.waiters, path)
	s.loseNode(path, errNodeDeleted)
}

// wakeWaiters makes all waiters find their predecessors again, and watch them on the next connection.
func (s *session) wakeWaiters() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, waiters := range s.waiters {
		for _, l := range waiters {
			l.predecessors, l.watching = nil, nil
			l.wakeUp()
		}
	}
	clear(s.waiters)
	for _, l := range s.nodes {
		l.predecessors = nil // even if it does not wait yet, since its node may be hidden now
	}
}

// stopWaiting removes l from the waiters of its session. The caller holds session.mu.
func (l *lock) stopWaiting() {
	waiters := l.session.waiters
	for _, path := range l.watching {
		if waiters[path] = slices.DeleteFunc(waiters[path], func(w *lock) bool { return w == l }); len(waiters[path]) == 0 {
			delete(waiters, path)
		}
	}
	l.watching = nil
}

func (l *lock) wakeUp() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}
