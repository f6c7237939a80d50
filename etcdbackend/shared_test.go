package etcdbackend

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/share"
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

// queueShared returns a sharer that waits, after it has read the queue for the first time.
func (r *rig) queueShared(limit int) waiter {
	r.t.Helper()
	s := r.sharer(limit)
	if _, granted, err := s.Enqueue(bounded(r.t)); granted || err != nil {
		r.t.Fatalf("Enqueue: %v, %v", granted, err)
	}
	read := make(chan struct{})
	r.tap.once("Range", fault{kind: slowReply, between: func() { close(read) }})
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

func TestSharerReadsTheQueueOnlyAtItsTurn(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	holders := []*lock{r.takeShared(2), r.takeShared(2)}
	first, second, p := r.queueShared(2), r.queueShared(2), r.peer()
	last := p.queueShared(2)
	p.tap.reset()
	release(t, holders[1])
	granted(t, first, soon)
	release(t, first.lock)
	granted(t, second, soon)
	waiting(t, last)
	release(t, holders[0])
	granted(t, last, soon)
	if n := p.tap.counts()["Range"]; n != 1 {
		t.Errorf("the last waiter has read the queue %d times after three releases, want once", n)
	}
}

func TestSharerWithoutItsKeyIsNotGranted(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	r.take("a")
	w := r.queueShared(share.Unlimited)
	r.remove(w.key)
	ended(t, w, soon, driver.ErrNotHeld)
}

func TestSharerWithSilentWatch(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.conn.PollInterval = 20 * time.Millisecond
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
