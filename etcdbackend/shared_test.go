package etcdbackend

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/share"
)

// sharer returns a new attempt for the lock "a".
func (r *rig) sharer(limit int) *sharedLock {
	return r.NewSharedLock(driver.Request{Name: "a", Owner: rand.Text()[:22], TTL: long, Session: r.session, Lost: func(error) {}}, limit).(*sharedLock)
}

func (r *rig) takeShared(limit int) *lock {
	r.t.Helper()
	s := r.sharer(limit)
	if _, err := s.Acquire(bounded(r.t)); err != nil {
		r.t.Fatal(err)
	}
	return s.lock
}

// joinShared returns a sharer that is in the queue, but does not wait yet.
func (r *rig) joinShared(limit int) *sharedLock {
	r.t.Helper()
	s := r.sharer(limit)
	if _, granted, err := s.Enqueue(bounded(r.t)); granted || err != nil {
		r.t.Fatalf("Enqueue: %v, %v", granted, err)
	}
	return s
}

// waitShared calls s.Wait in the background. It returns when the server has answered the next read of r.
func (r *rig) waitShared(s *sharedLock) waiter {
	read := make(chan struct{})
	isRead := func(_ string, req any) bool { return !isAnnouncement(req) }
	r.tap.onNext(isRead, fault{kind: slowReply, between: func() { close(read) }})
	ctx, cancel := context.WithCancel(r.t.Context())
	w, done := waiter{s.lock, r.t, cancel, make(chan result, 1)}, make(chan struct{})
	go func() {
		defer close(done)
		number, err := s.Wait(ctx)
		w.result <- result{number, err}
	}()
	r.t.Cleanup(func() { cancel(); <-done })
	<-read
	return w
}

func (r *rig) queueShared(limit int) waiter {
	r.t.Helper()
	return r.waitShared(r.joinShared(limit))
}

func (r *rig) withQuickPolls() *rig {
	r.conn.PollInterval = 10 * time.Millisecond
	return r
}

func isAnnouncement(req any) bool {
	txn, _ := req.(*pb.TxnRequest)
	return slices.ContainsFunc(txn.GetSuccess(), func(op *pb.RequestOp) bool { return op.GetRequestPut().GetIgnoreValue() })
}

func TestSharerWithoutItsKeyIsNotGranted(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{2, share.Unlimited} {
		r := newRig(t).withoutPolls()
		writer, w := r.take("a"), r.queueShared(limit)
		r.remove(w.key)
		release(t, writer)
		ended(t, w, soon, driver.ErrNotHeld)

		r = newRig(t).withQuickPolls()
		r.take("a")
		w = r.queueShared(limit)
		r.remove(w.key)
		ended(t, w, soon, driver.ErrNotHeld)
	}
}

// The writer that a reader watches gives up, but an earlier one still holds the lock.
func TestReaderWaitsForAllWriters(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	holder, next := r.take("a"), r.peer().queue("a")
	w := r.queueShared(share.Unlimited)
	next.leave()
	waiting(t, w)
	release(t, holder)
	granted(t, w, soon)
}

// A sharer that could not read the queue still knows who is ahead when Wait is called again.
func TestSharerWaitsAgainAfterError(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	p := r.peer()
	holder, next := p.take("a"), p.queue("a")
	s := r.joinShared(share.Unlimited)
	w := r.waitShared(s)
	r.tap.set(func(_ string, req any) fault {
		if txn, _ := req.(*pb.TxnRequest); len(txn.GetCompare()) > 0 { // a question about single keys
			return fault{}
		}
		return fault{kind: loseRequest}
	})
	next.leave()
	ended(t, w, soon, errLost)
	w = r.waitShared(s)
	waiting(t, w)
	release(t, holder)
	granted(t, w, soon)
}

// A read without values may not show that a key has no lease.
func TestSharerIgnoresKeyWithoutLease(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	if _, err := r.cli.Put(bounded(t), r.dir("a")+"note", ""); err != nil {
		t.Fatal(err)
	}
	holders := []*lock{r.takeShared(2), r.takeShared(2)}
	s := r.joinShared(2)
	release(t, holders[0])
	granted(t, r.waitShared(s), soon)
}

// A waiter for a semaphore asks about more keys than one transaction may have.
func TestLimitAboveServersLimit(t *testing.T) {
	t.Parallel()
	const limit = 9
	r := newRigOn(t, testbed.Etcd(t, 1, testbed.Own(), testbed.EtcdArgs("--max-txn-ops=4")).Addrs(), "x/").withQuickPolls()
	r.tap.mute.Store(noEvents)
	var last *lock
	for range limit {
		last = r.takeShared(limit)
	}
	w := r.queueShared(limit)
	waiting(t, w)
	release(t, last)
	granted(t, w, soon)
}

func TestSharerWithSilentWatch(t *testing.T) {
	t.Parallel()
	r := newRig(t).withQuickPolls()
	r.tap.mute.Store(noEvents)
	holder, w := r.take("a"), r.queueShared(share.Unlimited)
	release(t, holder)
	granted(t, w, soon)
}

func TestRefusedSharerLeavesNoKey(t *testing.T) {
	r := newRig(t)
	r.takeShared(2)
	_, _, err := r.sharer(3).Enqueue(bounded(t))
	wantErr(t, "Enqueue with another limit", err, driver.ErrLimit)

	// The last seat is taken between the read and the transaction, whose reply is lost.
	p, s := r.peer(), r.sharer(2)
	r.tap.once("Txn", fault{kind: slowRequest, between: func() {
		p.takeShared(2)
		r.tap.once("Txn", fault{kind: loseReply})
	}})
	for err = nil; !errors.Is(err, driver.ErrHeld); {
		if _, err = s.Acquire(bounded(t)); err == nil {
			t.Fatal("two holders at once: a third sharer has got a lock with a limit of 2")
		}
	}
	r.tap.reset()
	_, err = r.sharer(2).Acquire(bounded(t))
	wantErr(t, "Acquire of a full lock", err, driver.ErrHeld)
	if keys, writes := r.entries("a"), r.tap.counts()["Txn"]; len(keys) != 2 || writes > 0 {
		t.Errorf("the queue has %q, and the last call has sent %d transactions", keys, writes)
	}
}

// The attempt is repeated after it has failed to leave the queue. Its first deletion arrives after that.
func TestLateDeletionSparesTheRepeatedAttempt(t *testing.T) {
	r := newRig(t)
	other, s := r.peer().takeShared(2), r.sharer(3)
	arrive, arrived := make(chan struct{}), make(chan struct{})
	r.tap.once("Txn", fault{kind: slowReply, between: func() { r.tap.once("Txn", fault{kind: lateRequest, wait: arrive, done: arrived}) }})
	if _, _, err := s.Enqueue(bounded(t)); err == nil || errors.Is(err, driver.ErrLimit) {
		t.Errorf("Enqueue: %v, want the error of the deletion", err)
	}
	release(t, other)
	_, granted, err := s.Enqueue(bounded(t))
	close(arrive)
	<-arrived
	if !granted || err != nil {
		t.Fatalf("Enqueue: %v, %v", granted, err)
	}
	r.refused("a")

	r.remove(s.key)
	wantErr(t, "Release after somebody else has deleted the new key", s.Release(bounded(t)), driver.ErrNotHeld)
}
