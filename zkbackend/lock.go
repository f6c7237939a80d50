package zkbackend

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/share"
	"example.com/distlock/zkbackend/internal/conn"
)

// This file is ZooKeeper's recipe for locks:
//
//  1. Create an ephemeral sequential node in the lock's directory (create). The ID of that transaction
//     is the number in the fencing token.
//  2. If there are no older nodes (join), hold the lock (grant).
//  3. Otherwise watch the node before this one, and look again when it is deleted (wait.go).
//  4. The node lives as long as its session, which heartbeats renew (session.go).
//  5. To release the lock, or to leave the queue, delete the node (Release).
//
// Readers and semaphores take the same steps. Package share says which older nodes they wait for.

var _ driver.Queuer = (*lock)(nil)

var errNodeDeleted = errors.New("zookeeper: somebody else deleted the lock's node")

// A lock is one attempt to acquire a lock: one node in the directory of the lock.
//
// Three fields say what the server has:
//
//	path  maybeCreated  maybeDeleted
//	""    false         any           no node
//	any   true          any           unknown, until findNode has looked
//	set   false         false         the node
//	set   false         true          a node whose deletion may still arrive; it must not hold the lock
//
// Three more say how far that node has come:
//
//	mayHold  granted  gone
//	false    false    false  it waits
//	true     false    false  it is its turn, but the caller has not been told
//	true     true     false  it holds the lock
//	any      false    true   it has lost its place in the queue
//	true     true     true   it has lost the lock, and Request.Lost has been called
type lock struct {
	session *session
	request driver.Request
	limit   int // see package share; it is also part of the name of the node
	dir     string

	// Acquire, Enqueue, Wait and Release use these fields. Only one of them runs at a time.
	owner        string // in the name of the latest node that was requested; see nextOwner
	path         string // of the node
	czxid        int64  // the ID of the transaction that created the node
	maybeCreated bool   // a request with an unknown outcome may have created a node
	maybeDeleted bool   // a request with an unknown outcome may have deleted the node
	size         int    // this attempt's part of session.size

	// Guarded by session.mu.
	mayHold  bool
	granted  bool
	gone     bool   // somebody else has deleted the node, or the server hides it
	heldPath string // path of the node when it was granted, for Mark

	waiter
}

// NewLock implements driver.Driver.
func (b *backend) NewLock(r driver.Request) driver.Lock { return b.NewSharedLock(r, share.Exclusive) }

// NewSharedLock implements driver.Sharer.
func (b *backend) NewSharedLock(r driver.Request, limit int) driver.Lock {
	r.Owner = share.Tag(r.Owner, limit)
	return &lock{
		session: r.Session.(*session), request: r, limit: limit, dir: b.tree.lock(r.Name),
		waiter: waiter{wake: make(chan struct{}, 1)},
	}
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
		if c, err := l.session.Conn(ctx); err == nil {
			data, _, _ := c.Get(l.holder) // after an error the metadata is unknown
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
	err = l.session.Do(ctx, l.join)
	if task.IsPermanent(err) { // distlock does not call Release after such an error
		if releaseErr := l.Release(ctx); releaseErr != nil && !task.IsPermanent(releaseErr) && !errors.Is(releaseErr, driver.ErrNotHeld) {
			err = releaseErr
		} else if l.path == "" {
			l.unreserve() // even if Release was not allowed to look for the node
		}
	}
	if err != nil {
		return 0, false, err
	}
	return l.grant()
}

// join creates the node, unless an earlier call has done so. It lists the queue only if there are other nodes.
func (l *lock) join(c *conn.Conn) error {
	recovered, err := l.settle(c)
	if err != nil {
		return err
	}
	alone := false
	if l.path == "" {
		if alone, err = l.create(c); err != nil {
			return err
		}
	}
	if l.node().justWrapped() { // after 2³¹ attempts; see sequence.go
		if alone, err = l.renumber(c); err != nil {
			return err
		}
	}
	l.maybeCreated, l.maybeDeleted = false, false
	l.session.track(l, alone)
	if recovered { // session.SetUp did not know the node
		go l.session.pollListed(c, []string{l.path})
	}
	if alone {
		return nil
	}
	err = l.findPlace(c, c.List)
	if errors.Is(err, errNodeDeleted) {
		l.session.untrack(l)
		if err := l.delete(c); err != nil && !errors.Is(err, driver.ErrNotHeld) { // the node may only be hidden
			return err
		}
	}
	return err
}

// create writes the node, and reports whether it is the only one in the directory.
//
// The same transaction writes to the directory, only to get the directory's stat in the reply. For the
// server, that costs much less than the plain recipe's second request, which lists the directory.
func (l *lock) create(c *conn.Conn) (alone bool, err error) {
	l.maybeCreated, l.owner = true, l.nextOwner()
	create := conn.Create(l.dir+"/"+nodePrefix(l.owner), []byte(l.request.Metadata), l.session.tree.acl, zk.FlagEphemeralSequential)
	b := l.session.backend
	before := b.numbers.Highest()
	results, err := l.session.tree.createContender(c, create, conn.TouchParent(l.dir))
	if err != nil {
		return false, err
	}
	dir := results[len(results)-1].Stat
	if err := b.numbers.Record(before, dir.Mzxid); err != nil {
		b.warn(err)
	}
	if dir.Czxid == dir.Mzxid {
		b.dirCreated(c, time.UnixMilli(dir.Mtime))
	}
	return l.adopt(results), nil
}

// adopt takes the node from a transaction whose last two operations have created it and touched the directory.
// The directory's Mzxid is the ID of that transaction, and its NumChildren counts the nodes right after it.
// A batch has only one change for each directory, so no two contenders get the same token.
func (l *lock) adopt(results []zk.MultiResponse) (alone bool) {
	path, dir := results[len(results)-2].String, results[len(results)-1].Stat
	l.path, l.czxid = path, dir.Mzxid
	return dir.NumChildren == 1
}

// grant grants the lock if the node may hold it, and returns the number for its fencing token.
func (l *lock) grant() (number uint64, granted bool, err error) {
	s := l.session
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.Context().Err() != nil:
		return 0, false, context.Cause(s.Context())
	case l.gone:
		return 0, false, errNodeDeleted
	case l.mayHold && !l.granted:
		l.granted, l.heldPath = true, l.path
		s.watchLater(l.path)
	}
	return uint64(l.czxid), l.mayHold, nil
}

// Renew is never called, since distlock renews the session instead.
func (l *lock) Renew(context.Context) error { return errors.ErrUnsupported }

// Release deletes the node.
func (l *lock) Release(ctx context.Context) error {
	defer func() {
		if l.path == "" && !l.maybeCreated {
			l.unreserve()
		}
	}()
	l.session.untrack(l)
	if l.path == "" && !l.maybeCreated {
		return driver.ErrNotHeld
	}
	err := l.session.Do(ctx, l.delete)
	if l.maybeDeleted && errors.Is(err, driver.ErrNotHeld) {
		return nil
	}
	return err
}

// delete deletes the node. Its directory stays; see sweep.go.
func (l *lock) delete(c *conn.Conn) error {
	if l.maybeCreated {
		if err := l.findNode(c); err != nil {
			return err
		}
	}
	if l.path == "" {
		l.maybeCreated = false
		return driver.ErrNotHeld
	}
	_, err := c.Batch(l.dir, conn.Delete(l.path))
	switch {
	case errors.Is(err, zk.ErrNoNode):
		err = driver.ErrNotHeld
	case err != nil:
		l.maybeDeleted = l.maybeDeleted || !task.IsPermanent(err)
		return err
	case l.node().exhausted():
		_ = c.Apply(conn.Delete(l.dir)) // succeeds if it is empty; the next directory has a new counter
	}
	l.path, l.maybeCreated = "", false
	return err
}

// node returns the node at l.path.
func (l *lock) node() node {
	n, _ := parseNode(l.path[len(l.dir)+1:])
	return n
}
