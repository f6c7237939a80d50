package etcdbackend

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"example.com/distlock/internal/harness/testbed"
)

// Acquiring a free lock takes one transaction, and releasing it another. This is true for
// Acquire and for Enqueue.
func TestFreeLockTakesTwoTransactions(t *testing.T) {
	r := newRig(t)
	for _, queue := range []bool{false, true} {
		r.tap.reset()
		l := r.lock("a")
		if queue {
			granted(t, enqueue(t, l), soon)
		} else {
			acquire(t, l)
		}
		release(t, l)
		if got := fmt.Sprint(r.tap.counts()); got != "map[Txn:2]" {
			t.Errorf("queue: %t: sent %s", queue, got)
		}
	}
}

func TestNumberIsCreateRevision(t *testing.T) {
	r := newRig(t)
	number := acquire(t, r.lock("a"))
	resp, err := r.cli.Get(t.Context(), r.dir("a"), clientv3.WithPrefix())
	if err != nil || len(resp.Kvs) != 1 {
		t.Fatal(resp, err)
	}
	kv := resp.Kvs[0]
	if uint64(kv.CreateRevision) != number || !strings.HasSuffix(string(kv.Value), "Z test") || clientv3.LeaseID(kv.Lease) != r.leaseID() {
		t.Errorf("number %d, lease %x, stored %v", number, r.leaseID(), kv)
	}
}

func TestAttemptsOnOneLeaseExcludeEachOther(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l := r.take("a")
	r.refused("a")
	w := r.queue("a")
	waiting(t, w)
	release(t, l)
	if number := granted(t, w, soon); int64(number) <= l.revision {
		t.Errorf("tokens out of order: %d, %d", l.revision, number)
	}
}

// Nobody would ever delete keys without a lease, so they must not block a lock.
func TestKeysWithoutLeaseAreIgnored(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	p := r.peer()
	put := func(key string) {
		t.Helper()
		if _, err := r.cli.Put(t.Context(), key, "user's"); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"", "!", "README", "zz"} {
		put(r.dir("a") + name)
	}
	release(t, r.take("a"))
	w := r.queue("a")
	granted(t, w, soon)
	put(r.dir("a") + "later")
	p.refused("a")
	next := p.queue("a")
	waiting(t, next)
	release(t, w.lock)
	granted(t, next, soon)
	// Keys that were copied from another cluster look like entries, but have no lease.
	put(entry(r.dir("b"), 1) + "0")
	release(t, r.take("b"))
	granted(t, r.queue("b"), soon)
}

// concurrency.Mutex, which etcdctl lock uses, and this package exclude each other.
func TestConcurrencyMutex(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s, err := concurrency.NewSession(r.cli)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	m := concurrency.NewMutex(s, strings.TrimSuffix(r.dir("a"), "/"))
	if err := m.Lock(bounded(t)); err != nil {
		t.Fatal(err)
	}
	r.refused("a")
	w := r.queue("a")
	waiting(t, w)
	if err := m.Unlock(bounded(t)); err != nil {
		t.Fatal(err)
	}
	granted(t, w, soon)
	wantErr(t, "concurrency.Mutex.TryLock", m.TryLock(bounded(t)), concurrency.ErrLocked)
	release(t, w.lock)
}

// Attempts that fail leave no keys and no goroutines.
func TestFailedAttemptsLeakNothing(t *testing.T) {
	r := newRig(t)
	p := r.peer()
	r.take("a")
	fail := func() {
		l := p.lock("a")
		if _, _, err := l.Enqueue(bounded(t)); err != nil {
			t.Fatal(err)
		}
		// A deadline would go to the server, and etcd 3.5 may report its end first, as an unknown error.
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		_, err := l.Wait(ctx)
		wantErr(t, "Wait", err, context.Canceled)
		release(t, l)
		p.refused("a")
	}
	w := p.queue("a") // its watch keeps a stream open, which n must include
	eventually(t, soon, "the waiter watches the holder", func() bool { return p.tap.counts()["send WatchRequest"] > 0 })
	waiting(t, w)
	w.leave()
	n := goroutines()
	for range 100 {
		fail()
	}
	eventually(t, soon, "the goroutines have ended", func() bool { return goroutines() <= n+5 })
	if keys := r.entries("a"); len(keys) != 1 {
		t.Errorf("entries: %v", keys)
	}
}

func TestHeldLocksNeedNoGoroutinesOrWatches(t *testing.T) {
	r := newRig(t)
	r.take("first")
	n := goroutines()
	r.tap.reset()
	for i := range 300 {
		r.take(fmt.Sprint(i))
	}
	eventually(t, soon, "300 locks have no more goroutines than one", func() bool { return goroutines() <= n+5 })
	if got := fmt.Sprint(r.tap.counts()); got != "map[Txn:300]" {
		t.Errorf("sent %s", got)
	}
}

func TestLockLeavesKeyOfItsNameAlone(t *testing.T) {
	t.Parallel()
	r, name := newRig(t), testbed.Name(t)
	keys := []string{name, r.prefix + name, strings.TrimSuffix(r.dir(name), "/")}
	for _, key := range keys {
		if _, err := r.cli.Put(bounded(t), key, "data"); err != nil {
			t.Fatal(err)
		}
	}
	release(t, r.take(name))
	for _, key := range keys {
		if got, err := r.cli.Delete(bounded(t), key, clientv3.WithPrevKV()); err != nil || len(got.PrevKvs) != 1 || got.PrevKvs[0].Version != 1 {
			t.Errorf("key %q was changed: %v, %v", key, got, err)
		}
	}
}
