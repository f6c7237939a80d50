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
	trim := &trimmer{c: c, period: time.Hour, slowLogin: time.Hour, running: true}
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
		trim.endPeriod()
		if got := c.PoolStats().TotalConns; got != want {
			t.Fatalf("%s: %d connections, want %d", what, got, want)
		}
	}
	period("a burst", 10, 10)
	period("less", 4, 6)
	period("no load", 0, keptConns)
	eventually(t, "the server has only these and the admin's", func() bool {
		return strings.Count(admin.ClientList(ctx).Val(), "\n") == keptConns+1
	})
	if opened := c.PoolStats().Misses; opened != 10 {
		t.Errorf("%d connections were opened, want 10", opened)
	}
	period("a second burst", 8, 8)
	period("the lull after it", 0, 8)
	forget := func() {
		t.Helper()
		for range 2 * knownPeriods { // closing a connection is a request too
			trim.endPeriod()
		}
		if period("no load for long", 0, keptConns); trim.running {
			t.Error("an idle client keeps its timer")
		}
	}
	forget()

	trim.slowLogin = 0
	period("a burst with slow logins", 10, 10)
	period("the lull after slow logins", 0, 10)
	forget()
	trim.slowLogin = time.Hour
	period("a burst with quick logins again", 10, 10)
	period("the lull after quick logins", 0, keptConns)
}

func TestNeededConns(t *testing.T) {
	for _, test := range []struct {
		load  string
		peaks []int // the latest comes first
		want  int
	}{
		{"none", []int{0, 0, 0}, keptConns},
		{"a burst", []int{0, 20, 0, 0}, keptConns},
		{"a long burst", []int{0, 18, 15, 20, 16, 0}, keptConns},
		{"a burst among single calls", []int{1, 1, 20, 1, 0, 2}, keptConns},
		{"a burst in a steady load", []int{4, 20, 4, 5}, 6},
		{"two waves", []int{0, 0, 9, 0, 1, 8, 0}, 8},
		{"a burst after a smaller wave", []int{0, 20, 0, 4}, 4},
	} {
		if got := neededConns(test.peaks); got != test.want {
			t.Errorf("%s: %d connections, want %d", test.load, got, test.want)
		}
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
