package etcdbackend

import (
	"errors"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/internal/share"
)

func TestReadersDoNotReadEachOther(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	for range 8 {
		r.takeShared(share.Unlimited)
	}
	p, cost := r.counted()
	cost.take()
	want := func(what string, wantRequests, rivals int) {
		t.Helper()
		const own = 3 // the two conditions of the put, and the read of the key
		if requests, keys := cost.take(); requests != wantRequests || keys > own+rivals {
			t.Errorf("%s: %d requests, and %d keys for one; want %d and at most %d", what, requests, keys, wantRequests, own+rivals)
		}
	}
	p.takeShared(share.Unlimited)
	want("TryLock", 2, 0)

	s := p.sharer(share.Unlimited)
	if _, granted, err := s.Enqueue(bounded(t)); !granted || err != nil {
		t.Fatalf("Enqueue: %v, %v", granted, err)
	}
	want("Lock", 1, 0)

	r.queue("a")
	second := r.queue("a")
	s = p.joinShared(share.Unlimited)
	want("Lock behind writers", 1, 2)

	second.leave()
	if enter, err := s.check(bounded(t), true); enter || err != nil {
		t.Fatalf("check behind a writer: %v, %v", enter, err)
	}
	want("a writer gives up", 2, 1)
}

// Any key with a lease is a contender, on either side of the readers' range.
func TestReaderSeesEveryRival(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	for _, base := range []string{"", "!", "+reader", "+reader,", "7587890c5d1a7a02", "read/1", "\xff\xff"} {
		key := r.dir("a") + base
		if _, err := r.cli.Put(bounded(t), key, "foreign", clientv3.WithLease(r.leaseID())); err != nil {
			t.Fatal(err)
		}
		r.readerRefusedBy("foreign")
		w := r.queueShared(share.Unlimited)
		r.remove(key)
		granted(t, w, soon)
		release(t, w.lock)
	}
}

// readerRefusedBy checks that a reader's Acquire fails, and names the holder with this metadata.
func (r *rig) readerRefusedBy(metadata string) {
	r.t.Helper()
	_, err := r.sharer(share.Unlimited).Acquire(bounded(r.t))
	wantErr(r.t, "Acquire", err, driver.ErrHeld)
	if held, ok := errors.AsType[*driver.HeldError](err); !ok || held.Metadata != metadata {
		r.t.Errorf("Acquire: %#v, want the holder %q", err, metadata)
	}
}

// The oldest reader is the holder in a refusal and decides the limit, although its key is not the first.
func TestOldestReaderDecidesRefusal(t *testing.T) {
	t.Parallel()
	for _, note := range []bool{false, true} {
		r := newRig(t).withoutPolls()
		p := r.peer()
		put := func(base string, lease clientv3.LeaseID) {
			if _, err := p.cli.Put(bounded(t), p.dir("a")+base, base, clientv3.WithLease(lease)); err != nil {
				t.Error(err)
			}
		}
		if note {
			put(readerPrefix+"note", clientv3.NoLease)
		}
		oldest := share.Tag(readerPrefix+"z", share.Unlimited)
		put(oldest, p.leaseID())
		younger := p.takeShared(share.Unlimited)

		// A contender for a semaphore joins after the first read, and has not left yet.
		r.tap.once("Txn", fault{kind: slowReply, between: func() { put(share.Tag("semaphore", 2), p.leaseID()) }})
		r.readerRefusedBy(oldest)
		r.readerRefusedBy(oldest)
		r.joinShared(share.Unlimited)

		p.remove(p.dir("a") + oldest)
		release(t, younger)
		_, err := r.sharer(share.Unlimited).Acquire(bounded(t))
		wantErr(t, "Acquire", err, driver.ErrLimit)
		_, _, err = r.sharer(share.Unlimited).Enqueue(bounded(t))
		wantErr(t, "Enqueue", err, driver.ErrLimit)
	}
}

// The reply to the put is lost, and the key is deleted just after the next request has found it.
func TestReaderWithoutRivalsNeedsItsKey(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.sharer(share.Unlimited)
	r.tap.once("Txn", fault{kind: loseReply})
	_, _, err := s.Enqueue(bounded(t))
	wantErr(t, "Enqueue", err, errLost)
	r.tap.once("Txn", fault{kind: slowReply, between: func() { r.remove(s.key) }})
	if _, granted, err := s.Enqueue(bounded(t)); granted || err == nil {
		t.Errorf("Enqueue without a key: %v, %v", granted, err)
	}
}

// Remove writes the abort key for a reader too. If an operator only deletes the key, a late put brings it back.
// The reader must not take that key for its lock.
func TestLatePutOfRemovedReader(t *testing.T) {
	t.Parallel()
	for _, onlyDelete := range []bool{false, true} {
		r := newRig(t)
		s, lost := r.sharer(share.Unlimited), false
		s.req.Lost = func(error) { lost = true }
		arrive, arrived := make(chan struct{}), make(chan struct{})
		r.tap.once("Txn", fault{kind: lateRequest, wait: arrive, done: arrived})
		_, _, _ = s.Enqueue(bounded(t))
		number, _, err := s.Enqueue(bounded(t))
		if onlyDelete {
			r.remove(s.key)
		} else {
			err = errors.Join(err, r.Remove(bounded(t), "a", number))
		}
		close(arrive)
		<-arrived
		if back := len(r.entries("a")) > 0; err != nil || back != onlyDelete {
			t.Fatalf("the key is back: %v, %v; want %v", back, err, onlyDelete)
		}
		if err := r.checkLocks(bounded(t)); err != nil || !lost {
			t.Errorf("the lock counts as lost: %v, %v", lost, err)
		}
		_ = s.Release(bounded(t))
		r.take("a")
	}
}
