package redisbackend

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// The dialer fakes the error of a dropped Sentinel, since the real race lasts only microseconds.
func TestDroppedSentinelIsNoClosedClient(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil, func(o *redis.Options) {
		o.Addr, o.DialerRetries = redisconn.FailoverAddr, 1
		o.Dialer = func(context.Context, string, string) (net.Conn, error) { return nil, redis.ErrClosed }
	})
	acquire := func() error { _, err := n.lock(request("n")).Acquire(t.Context()); return err }
	wantTransient(t, n.check())
	wantTransient(t, acquire())
	_ = n.conn.Client.Close()
	wantPermanent(t, acquire())
}

// A Client's own work in the background can make a single caller need a second connection.
func TestSecondConnectionNeedsNoSentinel(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := startWatchedSet(t)
	w := s.open(t, s.Addrs(), "")
	held := w.acquire(request("held"))
	for _, sentinel := range s.Sentinels() {
		sentinel.Pause(t)
		defer sentinel.Resume(t)
	}
	for range w.conn.Client.PoolStats().IdleConns {
		taken := w.conn.Client.(*redis.Client).Conn()
		defer taken.Close()
		expect.NoError(t, taken.Info(t.Context(), "replication").Err())
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	expect.NoError(t, held.Renew(ctx))
}
