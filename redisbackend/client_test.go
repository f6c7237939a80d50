package redisbackend

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

// client returns a Client with the server and the prefix of n.
func (n *node) client(opts ...distlock.Option) *distlock.Client {
	n.t.Helper()
	return newClient(n.t, redis.NewClient(&redis.Options{Addr: n.raw.Options().Addr}), &n.opt, opts...)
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
	n := open(t, testbed.Redis(t).Addr(), nil)
	redistest.LockLeavesDataAlone(t, n.client(), n.raw)
}

func TestIdleClientsAreCollected(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	n := open(t, testbed.Redis(t).Addr(), nil)
	redistest.IdleClientsAreCollected(t, func(opts ...distlock.Option) (*distlock.Client, error) { return New(n.raw, &n.opt, opts...) }, n.raw)
}

// Otherwise a Client that waits now and then would connect and log in each time.
func TestClientInUseKeepsListening(t *testing.T) {
	t.Parallel()
	for _, fromURL := range []bool{false, true} {
		n := open(t, testbed.Redis(t).Addr(), nil)
		if n.ownsClient = fromURL; !fromURL {
			n.acquireAndRelease("n")
		}
		for range 3 {
			_, stop := n.mustSubscribe("n")
			stop()
			eventually(t, "the subscription has ended", func() bool { return n.raw.PubSubNumSub(t.Context(), n.inbox("n")).Val()[n.inbox("n")] == 0 })
		}
		if created := n.conn.Client.PoolStats().PubSubStats.Created; created != 1 {
			t.Errorf("from a URL %t: %d connections for three subscriptions in a row", fromURL, created)
		}
	}
}

func TestMultiDBClientIsRefused(t *testing.T) {
	t.Parallel()
	redistest.MultiDBClientIsRefused(t, func(c redis.UniversalClient) (*distlock.Client, error) { return New(c, nil) })
}
