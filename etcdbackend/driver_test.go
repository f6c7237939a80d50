package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/namespace"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
)

func TestNewChecksItsArguments(t *testing.T) {
	cli := connect(t, []string{"127.0.0.1:1"}, nil)
	for what, err := range map[string]error{
		"nil client":    func() error { _, err := New(nil, nil); return err }(),
		"invalid UTF-8": func() error { _, err := New(cli, &Options{Prefix: "\xff/"}); return err }(),
		"too long a prefix": func() error {
			_, err := New(cli, &Options{Prefix: strings.Repeat("a", 512) + "/"})
			return err
		}(),
	} {
		if !errors.Is(err, distlock.ErrInvalid) {
			t.Errorf("%s: %v, want ErrInvalid", what, err)
		}
	}
	if b, err := newBackend(cli, &Options{Prefix: "locks"}); err != nil || b.prefix != "locks/" {
		t.Errorf("prefix without a slash: %v", err)
	}
}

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

func TestRenewReturnsExpiry(t *testing.T) {
	r := newRig(t)
	before := time.Now()
	if e, err := r.Renew(t.Context()); err != nil || e.From.Before(before) || e.TTL != long {
		t.Errorf("Renew: %+v, %v", e, err)
	}
}

func TestMaxTTLIsGranted(t *testing.T) {
	r := newRig(t)
	r.open(capabilities.MaxTTL)
	if r.TTL != capabilities.MaxTTL {
		t.Errorf("granted %v", r.TTL)
	}
	r.take("a")
}

func TestFailedAcquireLeavesNoKey(t *testing.T) {
	r := newRig(t)
	p := r.peer()
	l := r.take("a")
	w := r.queue("a")
	before := r.entries("a")
	for range 3 {
		p.refused("a")
	}
	if after := r.entries("a"); !slices.Equal(before, after) {
		t.Errorf("the queue was %v and is now %v", before, after)
	}
	release(t, l)
	p.refused("a") // Acquire does not overtake the waiter
	granted(t, w, soon)
	release(t, w.lock)
	release(t, p.take("a"))
}

func TestAttemptsOnOneLeaseExcludeEachOther(t *testing.T) {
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

func TestNamesAreIndependent(t *testing.T) {
	r := newRig(t)
	// A key of the user at the path of the queue, without the final slash, is not in the
	// queue.
	bare := strings.TrimSuffix(r.dir("job"), "/")
	if _, err := r.cli.Put(t.Context(), bare, "user's"); err != nil {
		t.Fatal(err)
	}
	var held []*lock
	for _, name := range []string{"job", "job1", "job/1", "jo", "JOB", "job%2F1", ".", "..", "/", "//", "\x00", "é", "e\u0301", strings.Repeat("%", 512)} {
		held = append(held, r.take(name))
	}
	for _, l := range held {
		release(t, l)
	}
	if resp, err := r.cli.Get(t.Context(), bare); err != nil || resp.Count != 1 {
		t.Errorf("the user's key is gone: %v, %v", resp, err)
	}
}

// Nobody would ever delete keys without a lease, so they must not block a lock.
func TestKeysWithoutLeaseAreIgnored(t *testing.T) {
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
	put(r.entry("b", 1) + "0")
	release(t, r.take("b"))
	granted(t, r.queue("b"), soon)
}

// concurrency.Mutex, which etcdctl lock uses, and this package exclude each other.
func TestConcurrencyMutex(t *testing.T) {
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

func TestQueueIsServedInOrder(t *testing.T) {
	r := newRig(t)
	l := r.take("a")
	var ws []waiter
	for range 5 {
		ws = append(ws, r.peer().queue("a"))
	}
	last := l.revision
	release(t, l)
	for i, w := range ws {
		number := granted(t, w, soon)
		if int64(number) <= last {
			t.Errorf("tokens out of order: %d after %d", number, last)
		}
		last = int64(number)
		for _, later := range ws[i+1:] {
			select {
			case r := <-later.result:
				t.Fatalf("a later waiter was served first: %+v", r)
			default:
			}
		}
		release(t, w.lock)
	}
	if left := r.entries("a"); len(left) > 0 {
		t.Errorf("keys left in the queue: %v", left)
	}
}

// If a waiter leaves the middle of the queue, the next one does not get the lock yet.
func TestWaiterLeavesMiddleOfQueue(t *testing.T) {
	r := newRig(t)
	l := r.take("a")
	middle := r.queue("a")
	last := r.peer().queue("a")
	waiting(t, last)
	middle.leave()
	waiting(t, last)
	release(t, l)
	granted(t, last, soon)
}

func TestWaiterKeyDeleted(t *testing.T) {
	r := newRig(t)
	r.take("a")
	w := r.peer().queue("a")
	waiting(t, w)
	r.remove(w.key)
	ended(t, w, soon, driver.ErrNotHeld)
}

// If the key of a held lock is deleted, the next renewal reports the lock as lost.
func TestHolderKeyDeleted(t *testing.T) {
	r := newRig(t)
	lost := make(chan error, 2)
	l := r.lockLost("a", func(err error) { lost <- err })
	acquire(t, l)
	for i := range 2 * checkBatch { // so many that checkLocks needs several transactions
		r.take(fmt.Sprint("other", i))
	}
	r.remove(l.key)
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Fatal(err)
	}
	eventually(t, soon, "the loss is reported", func() bool { return len(lost) == 1 && !r.unchecked.Load() })
	if err := r.checkLocks(bounded(t)); err != nil {
		t.Fatal(err)
	}
	if len(lost) != 1 {
		t.Error("the loss was reported twice")
	}
	wantErr(t, "Release", l.Release(bounded(t)), driver.ErrNotHeld)
}

// If renewals went on, a holder whose key was deleted would never learn of it.
func TestRenewalsNeedTheKeys(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.take("a")
	r.tap.set(func(method string, _ any) fault {
		if method == "Txn" {
			return fault{kind: loseRequest}
		}
		return fault{}
	})
	_, _ = r.Renew(bounded(t)) // its check runs in the background
	for range 2 {
		_, err := r.Renew(bounded(t))
		wantErr(t, "Renew while the keys cannot be read", err, errLost)
	}
	r.tap.set(nil)
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Errorf("Renew: %v", err)
	}
}

func TestKeysAreCheckedWithinServersLimit(t *testing.T) {
	t.Parallel()
	r := newRigOn(t, testbed.Etcd(t, 1, testbed.Own(), testbed.EtcdArgs("--max-txn-ops=4")).Addrs(), "x/")
	lost := make(chan error, 1)
	l := r.lockLost("a", func(err error) { lost <- err })
	acquire(t, l)
	for i := range 8 {
		r.take(fmt.Sprint("other", i))
	}
	r.remove(l.key)
	for range 2 {
		if _, err := r.Renew(bounded(t)); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, soon, "the loss is reported", func() bool { return len(lost) == 1 })
}

// A lock that is released while checkLocks reads the keys is not lost.
func TestReleaseDuringCheckIsNotALoss(t *testing.T) {
	r := newRig(t)
	l := r.take("a")
	other := r.take("b") // fails the test if it is lost
	r.tap.set(func(_ string, req any) fault {
		if tx, ok := req.(*etcdserverpb.TxnRequest); !ok || tx.Success[0].GetRequestRange() == nil {
			return fault{}
		}
		r.tap.hook = nil
		return fault{kind: slowRequest, between: func() { release(t, l) }}
	})
	if err := r.checkLocks(bounded(t)); err != nil {
		t.Fatal(err)
	}
	wantErr(t, "second Release", l.Release(bounded(t)), driver.ErrNotHeld)
	release(t, other)
}

func TestRevokedLease(t *testing.T) {
	r := newRig(t)
	l := r.take("a")
	r.peer().take("b")
	w := r.queue("b")
	waiting(t, w)
	r.revoke()
	ended(t, w, soon, driver.ErrNotHeld)
	_, err := r.Renew(bounded(t))
	wantErr(t, "Renew", err, driver.ErrNotHeld)
	_, err = r.lock("a").Acquire(bounded(t))
	wantErr(t, "Acquire", err, driver.ErrNotHeld)
	_, _, err = r.lock("a").Enqueue(bounded(t))
	wantErr(t, "Enqueue", err, driver.ErrNotHeld)
	wantErr(t, "Release", l.Release(bounded(t)), driver.ErrNotHeld)
	if err := r.End(bounded(t)); err != nil {
		t.Errorf("End: %v", err)
	}
	r.open(long)
	r.take("a")
}

func TestEnd(t *testing.T) {
	r := newRig(t)
	p := r.peer()
	r.take("a")
	p.take("b")
	w := r.queue("b")
	waiting(t, w)
	// The request is lost, so the server keeps the lease.
	r.tap.once("LeaseRevoke", fault{kind: loseRequest})
	if err := r.End(bounded(t)); err == nil || errors.Is(err, driver.ErrNotHeld) {
		t.Fatalf("End without a reply: %v", err)
	}
	p.refused("a")
	for range 2 {
		if err := r.End(bounded(t)); err != nil {
			t.Fatal(err)
		}
	}
	ended(t, w, soon, driver.ErrNotHeld)
	p.take("a")
}

func TestNamespaceWrappersHaveNoEffect(t *testing.T) {
	r := newRig(t)
	p := newDriver(t, r.cli.Endpoints(), r.prefix)
	p.cli.KV = namespace.NewKV(p.cli.KV, "elsewhere/")
	p.cli.Watcher = namespace.NewWatcher(p.cli.Watcher, "elsewhere/")
	p.cli.Lease = namespace.NewLease(p.cli.Lease, "elsewhere/")
	p.open(long)
	l := r.take("a")
	p.refused("a")
	w := p.queue("a")
	waiting(t, w)
	release(t, l)
	granted(t, w, soon)
}

func TestCheck(t *testing.T) {
	r := newRig(t)
	for range 2 {
		if err := r.Check(bounded(t)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := r.cli.Put(t.Context(), r.version(), "2"); err != nil {
		t.Fatal(err)
	}
	err := r.Check(bounded(t))
	if _, ok := errors.AsType[*driver.PermanentError](err); !ok || !strings.Contains(err.Error(), `"2"`) {
		t.Errorf("Check with another layout version: %v", err)
	}
}

func TestTooOld(t *testing.T) {
	for v, want := range map[string]bool{
		"3.7.3": false, "3.6.0": false, "3.5.13": false, "3.5.12": true, "3.4.39": true,
		"2.3.8": true, "4.0.0": false, "3.6.0-rc.1": false, "unknown": false,
	} {
		if tooOld(v) != want {
			t.Errorf("tooOld(%q) = %t", v, !want)
		}
	}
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
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		_, err := l.Wait(ctx)
		cancel()
		wantErr(t, "Wait", err, context.DeadlineExceeded)
		release(t, l)
		p.refused("a")
	}
	fail()
	n := goroutines()
	for range 100 {
		fail()
	}
	if w := p.lastWatch.Swap(nil); w != nil { // it keeps a stream open, which n may not include
		w.stop()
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
	if now := goroutines(); now > n+5 {
		t.Errorf("300 locks increased the number of goroutines from %d to %d", n, now)
	}
	if got := fmt.Sprint(r.tap.counts()); got != "map[Txn:300]" {
		t.Errorf("sent %s", got)
	}
}
