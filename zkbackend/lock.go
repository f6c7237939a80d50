package zkbackend

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/share"
)

var _ driver.Queuer = (*lock)(nil)

// A lock is one attempt to acquire a lock: one node in the directory of the lock. The
// package documentation describes the algorithm.
type lock struct {
	session *session
	request driver.Request
	limit   int // see package share; it is also part of the name of the node
	dir     string
	wake    chan struct{} // tells Wait to check the state again

	// Acquire, Enqueue, Wait and Release use these fields. Only one of them runs at a time.
	owner    string // in the name of the latest node that was requested; see nextOwner
	path     string // of the node; "" if there is none, or if it is unknown
	unsure   bool   // an unanswered request may have created a node or an empty directory
	deleted  bool   // a request with an unknown outcome may have deleted the node
	czxid    int64  // of the node
	holder   string // path of the first node in the queue when findPlace read it
	negative string // path of an older node that, by its number, comes after this one; see giveWay
	seen     memory // of findPlace
	size     int    // this attempt's part of session.size

	// Guarded by session.mu.
	first        bool     // the node may hold the lock, and that remains so
	predecessors []string // paths of the nodes of which at least one must go before that; nil if unknown
	second       bool     // the lock is exclusive, and its predecessor is the only node before this one
	watching     []string // paths under which session.waiters may have this lock
	gone         bool     // somebody else has deleted the node, or the server hides it
	granted      bool
	held         string // path of the node when it was granted
}

// NewLock implements driver.Driver.
func (b *backend) NewLock(r driver.Request) driver.Lock { return b.NewSharedLock(r, share.Exclusive) }

// NewSharedLock implements driver.Sharer.
func (b *backend) NewSharedLock(r driver.Request, limit int) driver.Lock {
	r.Owner = share.Tag(r.Owner, limit)
	return &lock{session: r.Session.(*session), request: r, limit: limit, dir: b.layout.lock(r.Name), wake: make(chan struct{}, 1)}
}

// Acquire joins the queue, and leaves it again if somebody else holds the lock. It reads
// the holder's metadata while it leaves, so the metadata costs no extra round trip.
func (l *lock) Acquire(ctx context.Context) (uint64, error) {
	number, granted, err := l.Enqueue(ctx)
	if granted || err != nil {
		return number, err
	}
	held := &driver.HeldError{}
	var wg sync.WaitGroup
	wg.Go(func() {
		if c, err := l.session.connection(ctx); err == nil {
			data, _, _ := c.get(l.holder) // after an error the metadata is unknown
			held.Metadata = string(data)
		}
	})
	err = l.Release(ctx)
	wg.Wait()
	if err != nil && !errors.Is(err, driver.ErrNotHeld) {
		return 0, err
	}
	return 0, held
}

// Enqueue creates the node and finds its place in the queue.
func (l *lock) Enqueue(ctx context.Context) (number uint64, granted bool, err error) {
	if err := l.reserve(); err != nil {
		return 0, false, err
	}
	err = l.session.do(ctx, l.join)
	if isPermanent(err) {
		if left := l.Release(ctx); left != nil && !isPermanent(left) && !errors.Is(left, driver.ErrNotHeld) {
			err = left
		} else if l.path == "" {
			l.unreserve() // even if Release was not allowed to look for the node
		}
	}
	if err != nil {
		return 0, false, err
	}
	return l.grant()
}

// Wait watches only the predecessors, so that a release of an exclusive lock wakes one waiter, or the
// sharers behind it.
func (l *lock) Wait(ctx context.Context) (uint64, error) {
	for {
		number, granted, err := l.grant()
		if err == nil && !granted {
			err = l.session.do(ctx, l.watchPredecessors)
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
		case <-l.session.ctx.Done():
		case <-ctx.Done():
		}
	}
}

// Renew is never called, since distlock renews the session instead.
func (l *lock) Renew(context.Context) error { return errors.ErrUnsupported }

// Release deletes the node.
func (l *lock) Release(ctx context.Context) error {
	defer func() {
		if l.path == "" && !l.unsure {
			l.unreserve()
		}
	}()
	l.session.untrack(l)
	if l.path == "" && !l.unsure {
		return driver.ErrNotHeld
	}
	err := l.session.do(ctx, l.delete)
	if l.deleted && errors.Is(err, driver.ErrNotHeld) {
		return nil
	}
	return err
}

// grant grants the lock if the node may hold it.
func (l *lock) grant() (number uint64, granted bool, err error) {
	s := l.session
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.ctx.Err() != nil:
		return 0, false, context.Cause(s.ctx)
	case l.gone:
		return 0, false, errNodeDeleted
	case l.first && !l.granted:
		l.granted, l.held = true, l.path
		s.watchLater(l.path)
	}
	return uint64(l.czxid), l.first, nil
}

// join creates the node unless it exists already. If it is the only node in the directory, it
// is the first in the queue. Otherwise join lists the queue.
//
// If an earlier call has failed to leave the queue, its deletion may still arrive, as the creation
// of a stray does. So that node must never hold the lock, and join replaces it.
func (l *lock) join(c *connection) (err error) {
	if l.deleted && l.path != "" {
		if err := l.delete(c); err != nil && !errors.Is(err, driver.ErrNotHeld) {
			return err
		}
	}
	if l.unsure {
		if err := l.find(c); err != nil {
			return err
		}
	}
	alone, recovered := false, l.unsure && l.path != ""
	if l.path == "" {
		l.unsure, l.owner = true, l.nextOwner()
		path, dir, err := c.enqueue(l.dir, nodePrefix(l.owner), []byte(l.request.Metadata))
		if err != nil {
			return err
		}
		l.path, l.czxid, alone = path, dir.Mzxid, dir.NumChildren == 1
	}
	if l.node().justWrapped() {
		if alone, err = l.renumber(c); err != nil {
			return err
		}
	}
	l.unsure, l.deleted = false, false
	l.session.track(l, alone)
	if recovered { // session.setUp did not know the node
		go c.pollListed([]string{l.path})
	}
	if alone {
		return nil
	}
	err = l.findPlace(c)
	if errors.Is(err, errNodeDeleted) {
		l.session.untrack(l)
		if err := l.delete(c); err != nil && !errors.Is(err, driver.ErrNotHeld) { // the node may only be hidden
			return err
		}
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

// node returns the node at l.path.
func (l *lock) node() node {
	n, _ := parseNode(l.path[len(l.dir)+1:])
	return n
}

// find looks for the node that an unanswered request may have created. That request was
// sent on an earlier connection. If it has created a node, then c's server knows it, since
// session.setUp has made this server catch up with the leader. If not, it rarely can do so
// later; see stray.
func (l *lock) find(c *connection) error {
	nodes, err := c.list(l.dir)
	if err != nil {
		return err
	}
	l.path = ""
	for _, n := range nodes {
		if n.owner != l.owner {
			continue
		}
		path := l.dir + "/" + n.name
		switch stat, err := c.watch(path); {
		case errors.Is(err, zk.ErrNoNode):
		case err != nil:
			return err
		case stat.EphemeralOwner == l.session.id: // ignore nodes of other sessions
			l.path, l.czxid = path, stat.Czxid
		}
	}
	if l.path == "" {
		return l.session.expectStray(c, l.dir, l.owner)
	}
	return nil
}

// findPlace finds out which nodes precede this one in the queue. If this node no longer
// exists, findPlace returns errNodeDeleted.
func (l *lock) findPlace(c *connection) error {
	nodes, err := c.queue(l.dir)
	if err != nil {
		return err
	}
	own := l.node()
	place := placeOf(own, nodes)
	if place < 0 {
		l.session.nodeDeleted(l.path)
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
	l.first, l.second, l.predecessors = from == to, place == 1 && l.limit == share.Exclusive, predecessors
	if l.first {
		l.seen = memory{}
		l.stopWaiting()
	}
	return nil
}

// watchPredecessors watches the predecessors that have no watch yet. If they are unknown, it
// finds them instead and wakes Wait, which then calls watchPredecessors again.
//
// It also watches l's own node. Otherwise Wait could grant the lock although this node is gone.
//
// A waiter reads the queue after its predecessor has left. It could watch the node two places ahead, and
// read while the lock is still held. But that costs another read and another event, and pays only for
// long holds: against zk.Lock, it gave 1.04 with work in the lock, but 0.75 to 0.85 without.
func (l *lock) watchPredecessors(c *connection) error {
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
	err := c.watchAll(paths...)
	if err != nil { // l's node may be gone, so the predecessor's deletion must not grant the lock
		s.mu.Lock()
		defer s.mu.Unlock()
		l.first, l.second = false, false
		l.stopWaiting()
	}
	return err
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

// delete deletes the node. If there is no node, delete tries to delete the directory, since
// ZooKeeper never removes a container that has had no children. The server refuses this if
// the directory has had a node. If another contender is about to create a node there, it
// creates the directory again.
func (l *lock) delete(c *connection) error {
	if l.unsure {
		if err := l.find(c); err != nil {
			return err
		}
	}
	if l.path == "" {
		if err := c.deleteUnused(l.dir); errors.Is(err, errDisconnected) {
			return err
		}
		l.unsure = false
		return driver.ErrNotHeld
	}
	err := c.dequeue(l.dir, l.path)
	switch {
	case errors.Is(err, zk.ErrNoNode):
		err = driver.ErrNotHeld
	case err != nil:
		l.deleted = l.deleted || !isPermanent(err)
		return err
	case l.node().exhausted():
		_ = c.delete(l.dir) // succeeds if it is empty; the next directory has a new counter
	}
	l.path, l.unsure = "", false
	return err
}

// track registers l, so that nodeDeleted can report the deletion of its node to it.
func (s *session) track(l *lock, first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes[l.path] = l
	l.first, l.gone = first, false
}

// untrack undoes track, and removes l from the waiters.
func (s *session) untrack(l *lock) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.nodes[l.path] == l {
		delete(s.nodes, l.path)
	}
	l.stopWaiting()
	l.first, l.granted = false, false
}

// nodeDeleted is called when a watched node has been deleted. It wakes the waiters behind
// the node, and tells the node's owner that the node is lost. The client library calls it
// before it delivers any reply that the server has sent after the notification.
func (s *session) nodeDeleted(path string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.waiters[path] {
		l.first, l.predecessors = l.second, nil
		l.wakeUp()
	}
	delete(s.waiters, path)
	s.loseNode(path, errNodeDeleted)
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

// lose ends the session and tells its holders that their locks are lost.
func (s *session) lose(why error) {
	s.end(why)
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
	if len(s.grantedBefore) > 0 && s.ctx.Err() == nil {
		time.AfterFunc(watchDelay, s.watchNodes)
	}
	s.mu.Unlock()
	if len(held) == 0 {
		return
	}
	if c, err := s.connection(s.ctx); err == nil { // fails only if the session ends
		c.watchOwn(held)
	}
}
