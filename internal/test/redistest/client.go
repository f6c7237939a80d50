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
	"example.com/distlock/internal/test/expect"
)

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
