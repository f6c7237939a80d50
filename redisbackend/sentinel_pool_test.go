package redisbackend

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// A client for Sentinels is a copy from WithTimeout, and needs the same hooks as any other.
func TestPoolBehindSentinels(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	ctx, set := t.Context(), testbed.RedisSentinel(t, testbed.Own())
	u, err := serverurl.Parse("redis+sentinel://" + strings.Join(set.Addrs(), ",") + "/" + set.MasterName())
	expect.NoError(t, err)
	c, _, err := clientFor(u)
	expect.NoError(t, err)
	defer c.Close()

	admin := redis.NewClient(&redis.Options{Addr: set.Primary(t).Addr()})
	defer admin.Close()
	expect.NoError(t, admin.ConfigSet(ctx, "maxclients", "1").Err())
	if err := c.Ping(ctx).Err(); err == nil || !strings.Contains(err.Error(), "raise the server's maxclients") {
		t.Errorf("at maxclients: %v", err)
	}
	expect.NoError(t, admin.ConfigSet(ctx, "maxclients", "100").Err())

	var burst sync.WaitGroup
	for range 8 {
		burst.Go(func() { c.Do(ctx, "BLPOP", "list", 0.2) })
	}
	burst.Wait()
	// That takes seconds, or two minutes if a busy machine has made a login slow.
	expect.Within(3*time.Minute, 10*time.Millisecond)(t, "two connections are left", func() bool { return c.PoolStats().TotalConns <= 2 })
}

// Each further connection to a distant Sentinel would take several round trips before its dial could begin.
func TestBurstNeedsNoConnectionsToSentinels(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	ctx, set := t.Context(), testbed.RedisSentinel(t)
	u, err := serverurl.Parse("redis+sentinel://" + set.Addrs()[0] + "/" + set.MasterName())
	expect.NoError(t, err)
	network, primary := faultproxy.NewDialer(), set.Primary(t).Addr()
	defer network.Close()
	var toSentinels atomic.Int32
	u.Dial = func(ctx context.Context, kind, addr string) (net.Conn, error) {
		if addr != primary {
			toSentinels.Add(1)
		}
		return network.Dial(ctx, kind, addr)
	}
	c, _, err := clientFor(u)
	expect.NoError(t, err)
	defer c.Close()
	expect.NoError(t, c.Ping(ctx).Err())

	network.Delay(10 * time.Millisecond) // so that the dials overlap
	toSentinels.Store(0)
	var burst sync.WaitGroup
	for range 8 {
		burst.Go(func() { c.Do(ctx, "BLPOP", testbed.Name(t), 0.2) })
	}
	burst.Wait()
	if dials, more := c.PoolStats().Misses, toSentinels.Load(); dials < 3 || more > 0 {
		t.Errorf("%d dials have opened %d more connections to Sentinels, want several and none", dials, more)
	}
}

// The connections to the Sentinels have other timeouts, which must not reach those to the primary.
func TestTimeoutsBehindSentinels(t *testing.T) {
	for _, params := range []string{"", "read_timeout=7s", "read_timeout=0", "write_timeout=7s", "read_timeout=7s&write_timeout=-1"} {
		timeouts := func(address string) [2]time.Duration {
			u, err := serverurl.Parse(address + "?" + params)
			expect.NoError(t, err)
			c, _, err := clientFor(u)
			expect.NoError(t, err)
			defer c.Close()
			o := c.(*redis.Client).Options()
			return [2]time.Duration{o.ReadTimeout, o.WriteTimeout}
		}
		if got, want := timeouts("redis+sentinel://127.0.0.1:1/primary"), timeouts("redis://127.0.0.1:1"); got != want {
			t.Errorf("%q: the timeouts are %v, want %v as for one server", params, got, want)
		}
	}
}
