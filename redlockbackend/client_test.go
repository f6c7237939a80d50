package redlockbackend

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

// client returns a Client with the connections and the options of r.
func (r *testDriver) client(opts ...distlock.Option) *distlock.Client {
	r.t.Helper()
	var clients []redis.UniversalClient
	for _, n := range r.nodes {
		clients = append(clients, n.Client)
	}
	c, err := New(clients, &r.opt, opts...)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = c.Close() })
	return c
}

// Each lock has its own TTL at the nodes from the start, to the millisecond.
func TestNodesGetTTLOfEachCall(t *testing.T) {
	t.Parallel()
	r := openNodes(t, 2) // both are needed for a majority, so neither lags behind
	c, rival := r.client(distlock.WithTTL(ttl)), r.client()
	for _, step := range []struct {
		opts []distlock.LockOption
		want time.Duration
	}{
		{[]distlock.LockOption{distlock.WithTTL(maxTTL)}, maxTTL},
		{nil, ttl},
		{[]distlock.LockOption{distlock.WithFixedLease(750 * time.Millisecond)}, 750 * time.Millisecond},
	} {
		began := time.Now()
		lk, err := c.Lock(t.Context(), "n", step.opts...)
		if err != nil {
			t.Fatal(err)
		}
		check := func(when string) {
			for _, node := range r.raw {
				left := max(node.PTTL(t.Context(), r.layout.Lock("n")).Val(), 0)
				if left > step.want || left < step.want-time.Since(began)-2*time.Millisecond {
					t.Errorf("%s, the key expires in %v, want %v", when, left, step.want)
				}
			}
		}
		check("after Lock")
		if theirs, err := rival.TryLock(t.Context(), "n"); err == nil {
			if lk.Err() == nil {
				t.Fatalf("two holders at once with a TTL of %v", step.want)
			}
			_ = theirs.Unlock()
		}
		if renewed := time.Now(); lk.Renew(t.Context()) == nil { // a busy machine may outlast the short lease
			began = renewed
			check("after Renew")
		}
		_ = lk.Unlock()
	}
}

func TestWaitLongerThanTTL(t *testing.T) {
	t.Parallel()
	const lease = time.Second
	r := openNodes(t, 3)
	holder := request("n")
	holder.TTL = lease * 6 / 5
	var began time.Time
	eventually(t, "the holder has the lock", func() bool {
		began = time.Now()
		_, err := r.lock(holder).Acquire(t.Context())
		return err == nil
	})
	lk, err := r.client().Lock(t.Context(), "n", distlock.WithFixedLease(lease))
	if err != nil {
		t.Fatal(err)
	}
	// The winning attempt may have begun a little before the holder's keys expired.
	want := began.Add(holder.TTL + lease/2)
	if until := lk.ValidUntil(); until.Before(want) && time.Now().Before(want) {
		t.Errorf("after a wait of %v, the lock is valid for %v", time.Since(began), time.Until(until))
	}
}

// A busy machine only lowers the number of requests.
func TestWaiterSendsFewRequests(t *testing.T) {
	t.Parallel()
	s := testbed.RedisNodes(t, 3)
	for rule, limit := range map[string]int32{"+subscribe": 10, "-subscribe": 20} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			user := testbed.Name(t)
			r := open(t, s, addrs(s), nil, func(o *redis.Options) { o.Username, o.Password = user, "pw" })
			var requests atomic.Int32
			for i, admin := range r.raw {
				if err := admin.ACLSetUser(t.Context(), user, "on", ">pw", "~*", "&*", "+@all", rule).Err(); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { admin.ACLDelUser(context.Background(), user) })
				r.occupy(i, "n")
			}
			r.nodes[0].Client.AddHook(scriptHook(func(_ int, send func() error) error {
				requests.Add(1)
				return send()
			}))
			waiter := r.client()
			eventually(t, "the waiter has polled", func() bool {
				if _, err := waiter.Lock(t.Context(), "n", distlock.WithWait(time.Second)); !errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("Lock: %v, want DeadlineExceeded", err)
				}
				return requests.Load() > 0
			})
			if got := requests.Load(); got > limit {
				t.Errorf("%d requests to a node in a second, want at most %d", got, limit)
			}
		})
	}
}

func TestLockLeavesDataUnderItsNameAlone(t *testing.T) {
	t.Parallel()
	r, ctx := openNodes(t, 2), t.Context()
	text, hash := testbed.Name(t), testbed.Name(t)
	for _, node := range r.raw {
		if err := errors.Join(node.Set(ctx, text, "data", 0).Err(), node.HSet(ctx, hash, "a", "b").Err()); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{text, hash} {
		before := r.raw[0].Dump(ctx, name).Val()
		if err := distlock.Do(ctx, r.client(), name, func(ctx context.Context, lk *distlock.Lock) error { return lk.Renew(ctx) }); err != nil {
			t.Error(err)
		}
		for i, node := range r.raw {
			if node.Dump(ctx, name).Val() != before || node.PTTL(ctx, name).Val() != -1 {
				t.Errorf("key %q was changed on node %d", name, i+1)
			}
		}
	}
}
