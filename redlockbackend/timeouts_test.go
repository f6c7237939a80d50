package redlockbackend

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// farAway is the round trip to a distant node.
const farAway = 150 * time.Millisecond

// openWithDefaults returns a driver without a NodeTimeout, on five new nodes. They know no scripts.
func openWithDefaults(t *testing.T, far int) (*testDriver, []*faultproxy.Proxy) {
	servers := testbed.RedisNodes(t, 5, testbed.Own())
	var proxies []*faultproxy.Proxy
	var through []string
	for i, s := range servers {
		p := s.Proxy(t)
		if i >= len(servers)-far {
			p.Delay(farAway / 2)
		}
		proxies, through = append(proxies, p), append(through, p.Addr())
	}
	r := open(t, servers, through, &Options{NodeTimeout: defaultTimeouts}, func(o *redis.Options) { o.ContextTimeoutEnabled = true })
	return r, proxies
}

// useOnce makes each call once, without a second attempt.
func (r *testDriver) useOnce(name string) {
	r.t.Helper()
	ctx, l := r.t.Context(), r.lock(request(name))
	number, err := l.Acquire(ctx)
	if err != nil {
		r.t.Fatalf("Acquire: %v", err)
	}
	if info, err := r.Inspect(ctx, name); err != nil || info.Number != number {
		r.t.Errorf("Inspect: %+v, %v", info, err)
	}
	if err := errors.Join(l.Renew(ctx), l.Mark(ctx, time.Minute), l.Release(ctx)); err != nil {
		r.t.Error(err)
	}
}

func TestDistantNodes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r, _ := openWithDefaults(t, 5)
	if err := r.check(); err != nil {
		t.Fatal(err)
	}
	r.useOnce("one round")
	r.clock = func() time.Time { return time.Unix(1, 0) }
	r.mustRelease(r.mustAcquire(request("two rounds")))
}

// The three near nodes are a majority, but only two of them grant the lock.
func TestDistantNodesDecide(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r, _ := openWithDefaults(t, 2)
	r.warmUp()
	r.occupy(0, "orphan")
	r.useOnce("orphan")
	r.raw[0].HSet(t.Context(), r.layout.Lock("error"), "foreign", "data")
	r.useOnce("error")
}

// The context ends long before the limit for a majority, and long after that for a minority.
func TestDefaultsDoNotWaitForSilentMinority(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r, proxies := openWithDefaults(t, 0)
	r.warmUp()
	held := r.mustAcquireOnAll("held")
	for _, p := range proxies[:2] {
		p.Cut()
	}
	ctx, cancel := context.WithTimeout(t.Context(), r.group.MajorityTimeout()*3/4)
	defer cancel()
	if _, err := r.lock(request("held")).Acquire(ctx); !errors.Is(err, driver.ErrHeld) {
		t.Errorf("Acquire of a held lock: %v", err)
	}
	_, free := r.lock(request("free")).Acquire(ctx)
	_, inspect := r.Inspect(ctx, "held")
	if err := errors.Join(free, inspect, held.Renew(ctx), held.Mark(ctx, time.Minute), held.Release(ctx), ctx.Err()); err != nil {
		t.Error(err)
	}
}
