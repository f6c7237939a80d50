package redisbackend

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/redisconn"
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

func TestDiscoveryOnlyWithoutReply(t *testing.T) {
	for name, test := range map[string]struct {
		took time.Duration
		err  error
		want int32
	}{
		"reply":       {},
		"error reply": {err: redis.Nil},
		"late reply":  {took: 2 * discoverAfter, want: 1},
		"given up":    {err: context.Canceled, want: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			var asked atomic.Int32
			d := &discovery{ctx: t.Context(), ask: func(ctx context.Context) error {
				asked.Add(1)
				time.Sleep(2 * sentinelTimeout) // as if go-redis were choosing a Sentinel
				return ctx.Err()
			}}
			for range 10 {
				done := d.watch()
				time.AfterFunc(test.took, func() { done(test.err) })
			}
			time.Sleep(time.Minute)
			if got := asked.Load(); got != test.want {
				t.Errorf("%s: the Sentinels were asked %d times, want %d", name, got, test.want)
			}
		})
	}
}

// After an outage, go-redis must listen to a Sentinel again, even if it needs no new connection.
func TestDiscoveryOutlastsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		over, chosen := time.Now().Add(time.Minute), false
		d := &discovery{ctx: t.Context(), dialTimeout: 3 * choiceTimeout, ask: func(ctx context.Context) error {
			if chosen = time.Now().After(over) && task.Sleep(ctx, 2*choiceTimeout); !chosen { // a distant one
				<-ctx.Done()
			}
			return ctx.Err()
		}}
		if d.run(); !chosen {
			t.Error("the discovery has ended without a Sentinel")
		}
	})
}

// The first try hangs, as in a TLS handshake with a frozen primary.
func TestDiscoveryOutlastsAHangingDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int32
		d := &discovery{ctx: t.Context(), ask: func(context.Context) error {
			if asked.Add(1) == 1 {
				<-t.Context().Done()
			}
			return nil
		}}
		go d.run()
		time.Sleep(time.Minute)
		if d.run(); asked.Load() != 3 {
			t.Errorf("the Sentinels were asked %d times, want twice by the first discovery and once by the second", asked.Load())
		}
	})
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
	_ = n.c.Close()
	wantPermanent(t, acquire())
}
