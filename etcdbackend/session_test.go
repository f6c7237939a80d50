package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// For each put of a user other than root, the server checks the permission for all keys of the
// lease. So a lease must have few keys. But the leases must not need a login each.
func TestManyLocksHaveSeveralLeases(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, root := withAuth(t)
	logins := &slowLogins{}
	client, err := New(connect(t, c.Addrs(), nil, as("u"), logins.install), &Options{Prefix: "x"}, distlock.WithTTL(long))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	locks := make([]*distlock.Lock, 800)
	var wg sync.WaitGroup
	const workers = 16
	for first := range workers {
		wg.Go(func() {
			var err error
			for i := first; i < len(locks) && err == nil; i += workers {
				locks[i], err = client.Lock(bounded(t), strconv.Itoa(i))
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	if wg.Wait(); t.Failed() {
		return
	}
	keysByLease := func() map[int64]int {
		r, err := root.Get(bounded(t), "x/lock/", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		keys := map[int64]int{}
		for _, kv := range r.Kvs {
			keys[kv.Lease]++
		}
		return keys
	}
	leases := keysByLease()
	for _, n := range leases {
		if n > 256 || len(leases) > 5 {
			t.Fatalf("keys by lease: %v", leases)
		}
	}
	logins.count.Store(0)
	for i := 0; i < len(locks); i += 50 {
		if err := locks[i].Renew(bounded(t)); err != nil {
			t.Error(err)
		}
	}
	if n := logins.count.Load(); n > 2 {
		t.Errorf("%d logins for the renewal of %d leases", n, len(leases))
	}
	for _, l := range locks {
		wg.Go(func() { <-l.Context(t.Context()).Done(); _ = l.Unlock() })
	}
	if err := client.Close(); err != nil {
		t.Error(err)
	}
	wg.Wait()
	if left := keysByLease(); len(left) > 0 {
		t.Errorf("keys by lease after Close: %v", left)
	}
}

func TestLeaseHasTTLOfEachCall(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	c, err := New(r.cli, &Options{Prefix: r.prefix}, distlock.WithTTL(long))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, step := range []struct {
		opts    []distlock.LockOption
		seconds int64
	}{
		{[]distlock.LockOption{distlock.WithTTL(24 * time.Hour)}, 86400},
		{nil, int64(long.Seconds())},
		{[]distlock.LockOption{distlock.WithTTL(30*time.Second + time.Millisecond)}, 31},
	} {
		err := distlock.Do(bounded(t), c, "a", func(ctx context.Context, _ *distlock.Lock) error {
			keys, err := r.cli.Get(ctx, r.dir("a"), clientv3.WithPrefix())
			if err != nil || len(keys.Kvs) != 1 {
				t.Fatalf("keys %v (%v), want one", keys, err)
			}
			lease, err := r.cli.TimeToLive(ctx, clientv3.LeaseID(keys.Kvs[0].Lease))
			if err == nil && lease.GrantedTTL != step.seconds {
				t.Errorf("the lease has %d s, want %d", lease.GrantedTTL, step.seconds)
			}
			return err
		}, step.opts...)
		if err != nil {
			t.Fatal(err)
		}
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

// If the key of a held lock is deleted, the next renewal reports the lock as lost.
func TestHolderKeyDeleted(t *testing.T) {
	r := newRig(t)
	lost := make(chan error, 2)
	l := r.lockLost("a", func(err error) { lost <- err })
	acquire(t, l)
	for i := range 2 * conn.MaxOps { // so many that checkLocks needs several transactions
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
	readsKeys := func(_ string, req any) bool {
		tx, ok := req.(*etcdserverpb.TxnRequest)
		return ok && tx.Success[0].GetRequestRange() != nil
	}
	r.tap.onNext(readsKeys, fault{kind: slowRequest, between: func() { release(t, l) }})
	if err := r.checkLocks(bounded(t)); err != nil {
		t.Fatal(err)
	}
	wantErr(t, "second Release", l.Release(bounded(t)), driver.ErrNotHeld)
	release(t, other)
}

func TestRevokedLease(t *testing.T) {
	t.Parallel()
	r := newRig(t).withQuickPolls()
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
	t.Parallel()
	r := newRig(t).withQuickPolls()
	p := r.peer()
	r.take("a")
	p.take("b")
	w := r.queue("b")
	waiting(t, w)
	// The request is lost, and so are its repeats in the background. So the server keeps the lease.
	r.tap.set(func(method string, _ any) fault {
		if method == "LeaseRevoke" {
			return fault{kind: loseRequest}
		}
		return fault{}
	})
	if err := r.End(bounded(t)); err == nil || errors.Is(err, driver.ErrNotHeld) {
		t.Fatalf("End without a reply: %v", err)
	}
	p.refused("a")
	r.tap.set(nil)
	for range 2 {
		if err := r.End(bounded(t)); err != nil {
			t.Fatal(err)
		}
	}
	ended(t, w, soon, driver.ErrNotHeld)
	p.take("a")
}
