package redisbackend

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/test/expect"
)

// A client needs a new connection while its Sentinel is frozen. make test-deployments adds a failover.
func TestSilentSentinel(t *testing.T) {
	t.Parallel()
	set := testbed.RedisSentinel(t, testbed.DetectionTime(time.Minute))
	primary, silent := set.Primary(t), set.Sentinels()[0]
	options := func() *redis.FailoverOptions { // go-redis learns of the other Sentinels from this one
		return &redis.FailoverOptions{MasterName: set.MasterName(), SentinelAddrs: []string{silent.Addr()},
			ContextTimeoutEnabled: true, DialTimeout: 2 * time.Second, ReadTimeout: time.Second}
	}
	held := mustLock(t, newClient(t, redis.NewFailoverClient(options()), nil, neverRenewed), "held")
	hurried := newClient(t, redis.NewFailoverClient(options()), nil)
	inspect := func() bool { // gives up before its request is overdue
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		_, err := hurried.Inspect(ctx, "free")
		return err == nil
	}
	eventually(t, "Inspect succeeds", inspect)

	silent.Pause(t)
	defer silent.Resume(t)
	admin := redis.NewClient(&redis.Options{Addr: primary.Addr()})
	defer admin.Close()
	if err := admin.ClientKillByFilter(t.Context(), "TYPE", "normal").Err(); err != nil {
		t.Fatal(err)
	}
	inspect() // so that both clients recover at the same time
	eventually(t, "the lock is renewed", func() bool { return held.Renew(t.Context()) == nil })
	eventually(t, "Inspect succeeds again", inspect)
}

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
