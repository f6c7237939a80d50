package redistest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/internal/test/expect"
)

// TTLOfEachCall checks that each lock has its own TTL at the servers from the start, to the millisecond.
func TTLOfEachCall(t *testing.T, newClient func(...distlock.Option) *distlock.Client, layout redisnode.Layout, longest time.Duration, servers ...*redis.Client) {
	const ttl = 30 * time.Second
	c := newClient(distlock.WithTTL(ttl))
	for _, step := range []struct {
		opts []distlock.LockOption
		want time.Duration
	}{
		{[]distlock.LockOption{distlock.WithTTL(longest)}, longest},
		{nil, ttl},
		{[]distlock.LockOption{distlock.WithFixedLease(750 * time.Millisecond)}, 750 * time.Millisecond},
	} {
		began := time.Now()
		lk, err := c.Lock(t.Context(), "n", step.opts...)
		if err != nil {
			t.Fatal(err)
		}
		check := func(when string) {
			for _, node := range servers {
				left := max(node.PTTL(t.Context(), layout.Lock("n")).Val(), 0)
				if left > step.want || left < step.want-time.Since(began)-2*time.Millisecond {
					t.Errorf("%s, the key expires in %v, want %v", when, left, step.want)
				}
			}
		}
		check("after Lock")
		if theirs, err := newClient().TryLock(t.Context(), "n"); err == nil {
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

// LockLeavesDataAlone checks that a lock does not change a key that has the name of the lock.
func LockLeavesDataAlone(t *testing.T, c *distlock.Client, servers ...*redis.Client) {
	ctx := t.Context()
	text, hash := testbed.Name(t), testbed.Name(t)
	for _, node := range servers {
		if err := errors.Join(node.Set(ctx, text, "data", 0).Err(), node.HSet(ctx, hash, "a", "b").Err()); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{text, hash} {
		before := servers[0].Dump(ctx, name).Val()
		if err := distlock.Do(ctx, c, name, func(ctx context.Context, lk *distlock.Lock) error { return lk.Renew(ctx) }); err != nil {
			t.Error(err)
		}
		for i, node := range servers {
			if node.Dump(ctx, name).Val() != before || node.PTTL(ctx, name).Val() != -1 {
				t.Errorf("key %q was changed on node %d", name, i+1)
			}
		}
	}
}

// WaiterSendsFewRequests waits a second for the held lock "n", and checks the number of requests, which a
// hook of the caller counts. A busy machine only lowers that number.
func WaiterSendsFewRequests(t *testing.T, waiter *distlock.Client, requests *atomic.Int32, limit int32, patience time.Duration) {
	expect.Within(patience, 0)(t, "the waiter has polled", func() bool {
		if _, err := waiter.Lock(t.Context(), "n", distlock.WithWait(time.Second)); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("Lock: %v, want DeadlineExceeded", err)
		}
		return requests.Load() > 0
	})
	if got := requests.Load(); got > limit {
		t.Errorf("%d requests to a server in a second, want at most %d", got, limit)
	}
}
