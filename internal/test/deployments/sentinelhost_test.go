//go:build deployments

package deployments

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/redisbackend"
)

// A Sentinel often shares the primary's host. If both fail, its clients hear of no switch, and their
// connections to the primary stay open.
func TestSentinelFailsWithPrimary(t *testing.T) {
	for name, fail := range map[string]func(*testbed.Server, testing.TB){"frozen": (*testbed.Server).Pause, "killed": (*testbed.Server).Kill} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testSentinelFailsWithPrimary(t, fail)
		})
	}
}

func testSentinelFailsWithPrimary(t *testing.T, fail func(*testbed.Server, testing.TB)) {
	set := testbed.RedisSentinel(t, testbed.RedisArgs("--min-replicas-to-write", "1")) // as own Sentinel clients need
	primary, sentinel := set.Primary(t), set.Sentinels()[0]
	endQuarantine(t, "distlock", primary)
	var failed atomic.Bool
	dropping := func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		if failed.Load() && (addr == primary.Addr() || addr == sentinel.Addr()) {
			select {
			case <-ctx.Done():
			case <-t.Context().Done(): // go-redis goes on dialing after Close
			}
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}

	// All clients choose this Sentinel, since they learn of the others from it.
	clients := map[string]*distlock.Client{"URL": openURL(t, "redis+sentinel://"+sentinel.Addr()+"/"+set.MasterName())}
	for name, o := range map[string]*redis.UniversalOptions{
		"no context timeouts": {},
		"idle connections":    {ContextTimeoutEnabled: true, MinIdleConns: 20, PoolSize: 20, PipelinePoolSize: -1},
		"dropped packets":     {ContextTimeoutEnabled: true, Dialer: dropping},
		"routed":              {ContextTimeoutEnabled: true, RouteRandomly: true},
	} {
		o.MasterName, o.Addrs = set.MasterName(), []string{sentinel.Addr()}
		o.DialTimeout, o.ReadTimeout = 2*time.Second, time.Second
		c := redis.NewUniversalClient(o)
		defer c.Close()
		client, err := redisbackend.New(c, nil)
		must(t, err)
		defer client.Close()
		clients[name] = client
	}
	var locks []*distlock.Lock
	for name, c := range clients {
		lock, err := c.Lock(t.Context(), name, distlock.WithWait(patience))
		must(t, err)
		locks = append(locks, lock)
	}
	set.WaitReplicated(t)

	failed.Store(true)
	fail(sentinel, t)
	primary.Pause(t)
	var checks sync.WaitGroup
	for _, lock := range locks {
		checks.Go(func() {
			deadline := lock.ValidUntil()
			within(patience, func() bool { return lock.Err() != nil || lock.ValidUntil().After(deadline) })
			t.Logf("%s: %v were left of the lease", lock.Name(), time.Until(deadline).Round(100*time.Millisecond))
			if err := lock.Unlock(); err != nil {
				t.Error(err)
			}
		})
	}
	checks.Wait()
}

// The client of a URL gives up on a silent Sentinel before the end of a dial, but waits longer for the primary.
func TestURLTimeoutsWithSentinels(t *testing.T) {
	set := testbed.RedisSentinel(t, testbed.RedisArgs("--min-replicas-to-write", "1")) // as own Sentinel clients need
	u, err := serverurl.Parse("redis+sentinel://" + strings.Join(set.Addrs(), ",") + "/" + set.MasterName() + "?dial_timeout=4s")
	must(t, err)
	c, _, err := redisconn.NewSentinelClient(u)
	must(t, err)
	defer c.Close()
	o, usual := c.Options(), admin(t, set.Primary(t)).Options()
	if o.ReadTimeout != usual.ReadTimeout || o.WriteTimeout != usual.WriteTimeout || o.PoolTimeout != usual.PoolTimeout {
		t.Errorf("the primary has the timeouts %v, %v and %v; want go-redis's defaults", o.ReadTimeout, o.WriteTimeout, o.PoolTimeout)
	}

	set.Sentinels()[0].Pause(t)
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
	defer cancel()
	conn, err := o.Dialer(ctx, o.Network, o.Addr)
	must(t, err)
	conn.Close()
}
