package redisbackend

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

// client returns a Client with the server and the prefix of n.
func (n *node) client(opts ...distlock.Option) *distlock.Client {
	n.t.Helper()
	return newClient(n.t, redis.NewClient(&redis.Options{Addr: n.raw.Options().Addr}), &n.opt, opts...)
}

// Each lock has its own TTL at the server from the start, to the millisecond.
func TestServerGetsTTLOfEachCall(t *testing.T) {
	t.Parallel()
	n := open(t, testbed.Redis(t).Addr(), nil)
	c := n.client(distlock.WithTTL(ttl))
	for _, step := range []struct {
		opts []distlock.LockOption
		want time.Duration
	}{
		{[]distlock.LockOption{distlock.WithTTL(time.Hour)}, time.Hour},
		{nil, ttl},
		{[]distlock.LockOption{distlock.WithFixedLease(750 * time.Millisecond)}, 750 * time.Millisecond},
	} {
		began := time.Now()
		lk, err := c.Lock(t.Context(), "n", step.opts...)
		if err != nil {
			t.Fatal(err)
		}
		check := func(when string) {
			left := max(n.pttl(n.layout.Lock("n")), 0)
			if left > step.want || left < step.want-time.Since(began)-2*time.Millisecond {
				t.Errorf("%s, the key expires in %v, want %v", when, left, step.want)
			}
		}
		check("after Lock")
		if rival, err := n.client().TryLock(t.Context(), "n"); err == nil {
			if lk.Err() == nil {
				t.Fatalf("two holders at once with a TTL of %v", step.want)
			}
			_ = rival.Unlock()
		}
		if renewed := time.Now(); lk.Renew(t.Context()) == nil { // a busy machine may outlast the short lease
			began = renewed
			check("after Renew")
		}
		_ = lk.Unlock()
	}
}

// A lock without an expiry has a negative PTTL. That must make waiters neither hang nor spin.
func TestWaitForLockWithoutExpiry(t *testing.T) {
	t.Parallel()
	n := open(t, testbed.Redis(t).Addr(), nil)
	n.acquire(request("n"))
	n.raw.Persist(t.Context(), n.layout.Lock("n"))
	probe := n.lock(request("n"))
	if pause := n.wantQueued(probe); pause < heartbeat(ttl)/2 || pause > heartbeat(ttl) {
		t.Errorf("the next poll is in %v, want a little less than %v", pause, heartbeat(ttl))
	}
	n.release(probe)

	c := n.client(distlock.WithTTL(time.Second))
	if _, err := c.Lock(t.Context(), "n", distlock.WithWait(200*time.Millisecond)); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("Lock: %v, want DeadlineExceeded", err)
	}

	// The key vanishes without a notification.
	eventually(t, "the queue is empty", func() bool { return !n.exists(n.layout.Queue("n")) })
	result := make(chan error, 1)
	go func() {
		_, err := c.Lock(t.Context(), "n", distlock.WithWait(maxWait))
		result <- err
	}()
	eventually(t, "the Client waits", func() bool { return n.exists(n.layout.Queue("n")) })
	n.raw.Del(t.Context(), n.layout.Lock("n"))
	if err := <-result; err != nil {
		t.Error(err)
	}
}

func TestLockLeavesDataUnderItsNameAlone(t *testing.T) {
	t.Parallel()
	n, ctx := open(t, testbed.Redis(t).Addr(), nil), t.Context()
	text, hash := testbed.Name(t), testbed.Name(t)
	if err := errors.Join(n.raw.Set(ctx, text, "data", 0).Err(), n.raw.HSet(ctx, hash, "a", "b").Err()); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{text, hash} {
		before := n.raw.Dump(ctx, name).Val()
		if err := distlock.Do(ctx, n.client(), name, func(ctx context.Context, lk *distlock.Lock) error { return lk.Renew(ctx) }); err != nil {
			t.Error(err)
		}
		if n.raw.Dump(ctx, name).Val() != before || n.pttl(name) != -1 {
			t.Errorf("key %q was changed", name)
		}
	}
}
