package redisconn

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// The test ends the periods itself.
func TestTrimmer(t *testing.T) {
	t.Parallel()
	ctx, addr := t.Context(), testbed.Redis(t, testbed.Own()).Addr()
	admin := redis.NewClient(&redis.Options{Addr: addr})
	defer admin.Close()
	c := redis.NewClient(&redis.Options{Addr: addr, PoolSize: 20, ReadTimeout: time.Minute})
	defer c.Close()
	trim := &trimmer{c: c, period: time.Hour, running: true}
	c.AddHook(hook(trim.watch))
	eventually := expect.Within(30*time.Second, time.Millisecond)

	// period has n requests at a time, and must leave want connections.
	period := func(what string, n int, want uint32) {
		t.Helper()
		var requests sync.WaitGroup
		for range n {
			requests.Go(func() { c.BLPop(ctx, time.Minute, "list") })
		}
		eventually(t, "all requests are blocked", func() bool {
			return strings.Count(admin.ClientList(ctx).Val(), "flags=b") == n
		})
		for range n {
			admin.LPush(ctx, "list", "x")
		}
		requests.Wait()
		trim.peak = min(trim.peak, n) // a handshake counts too
		trim.endPeriod()
		if got := c.PoolStats().TotalConns; got != want {
			t.Fatalf("%s: %d connections, want %d", what, got, want)
		}
	}
	period("a burst", 10, 10)
	period("less", 4, 4)
	period("no load", 0, keptConns)
	eventually(t, "the server has only these and the admin's", func() bool {
		return strings.Count(admin.ClientList(ctx).Val(), "\n") == keptConns+1
	})
	if opened := c.PoolStats().Misses; opened != 10 {
		t.Errorf("%d connections were opened, want 10", opened)
	}
	if period("still no load", 0, keptConns); trim.running {
		t.Error("an idle client keeps its timer")
	}
}

func TestLingeringLeavesHalfThePool(t *testing.T) {
	t.Parallel()
	c := redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr(), PoolSize: 4})
	defer c.Close()
	end := time.Now().Add(time.Minute)
	ctx, cancel := context.WithDeadline(t.Context(), end)
	defer cancel()
	for i, want := range []time.Duration{readTimeout, readTimeout, 0, 0} {
		taken := c.Conn()
		defer taken.Close()
		expect.NoError(t, taken.Ping(ctx).Err())
		if got, _ := Linger(ctx, c).Deadline(); got.Sub(end) != want {
			t.Errorf("request %d lingers for %v, want %v", i+1, got.Sub(end), want)
		}
	}
}

func TestMustDial(t *testing.T) {
	t.Parallel()
	addr := testbed.Redis(t).Addr()
	call := Call{Script: NewScript("return 1")}
	for _, pipelinePoolSize := range []int{0, -1} { // with a pool for pipelines, and without
		c := redis.NewClient(&redis.Options{Addr: addr, PipelinePoolSize: pipelinePoolSize})
		defer c.Close()
		for _, calls := range []int{1, 2, 1, 2} {
			predicted, before := MustDial(c, calls), idleConns(c.PoolStats())
			if replies, _ := RunAll(t.Context(), c, slices.Repeat([]Call{call}, calls), nil); replies[0].Err != nil {
				t.Fatal(replies[0].Err)
			}
			if dialed := idleConns(c.PoolStats()) > before; predicted != dialed {
				t.Errorf("PipelinePoolSize %d, %d calls: MustDial is %t, want %t", pipelinePoolSize, calls, predicted, dialed)
			}
		}
	}
}
