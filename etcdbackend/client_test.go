package etcdbackend

import (
	"context"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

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

func TestLockLeavesKeyOfItsNameAlone(t *testing.T) {
	t.Parallel()
	r, name := newRig(t), testbed.Name(t)
	keys := []string{name, r.prefix + name}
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

// The leases of dead waiters expire at the same time. One after the other, they would take 40 s.
func TestManyDeadWaiters(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	held, dead := r.take("a"), r.peer()
	for range 20 {
		eventually(t, soon, "a waiter has joined the queue", func() bool { // on a busy machine, the lease may expire first
			dead.open(capabilities.MinTTL) // nobody renews it
			_, _, err := dead.lockLost("a", func(error) {}).Enqueue(bounded(t))
			return err == nil
		})
	}
	live := r.peer().queue("a")
	release(t, held)
	granted(t, live, soon)
}
