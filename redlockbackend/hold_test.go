package redlockbackend

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
	"example.com/distlock/redlockbackend/internal/conn"
)

// afterScripts calls f after the nth script that node i has run from now on.
func (r *testDriver) afterScripts(i, n int, f func()) {
	var mu sync.Mutex
	count := func(next func() error) error {
		err := next()
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			if n--; n == 0 {
				f()
			}
		}
		return err
	}
	r.nodes[i].Client.AddHook(redistest.Hook{
		Command:  func(_ context.Context, _ redis.Cmder, next func() error) error { return count(next) },
		Pipeline: func(_ context.Context, _ []redis.Cmder, next func() error) error { return count(next) },
	})
}

func (r *testDriver) pttl(i int, name string) time.Duration {
	return r.raw[i].PTTL(r.t.Context(), r.layout.Lock(name)).Val()
}

// A rival has won the third node, and gives it up only after the first refill has failed.
func TestHoldSurvivesANode(t *testing.T) {
	t.Parallel()
	r, proxies := openProxied(t, 3, nil)
	r.warmUp()
	r.occupy(2, "n")
	h := r.mustAcquire(request("n"))
	r.group.Wait()
	r.afterScripts(2, 2, func() { r.deleteKey(2, "n") })
	expect.NoError(t, h.PrepareDetach(t.Context(), ttl))
	if left := r.pttl(2, "n"); r.countNodes("n", h.req.Owner) != 3 || left < ttl/2 {
		t.Fatalf("the third node has %+v for %v", r.value(2, "n"), left)
	}
	proxies[0].Refuse()
	proxies[0].Reset()
	expect.NoError(t, r.Extend(t.Context(), "n", h.Number, 2*ttl))
	expect.NoError(t, r.Remove(t.Context(), "n", h.Number))
}

func TestDetachWithoutAllNodes(t *testing.T) {
	t.Parallel()
	r, proxies := openProxied(t, 3, nil)
	r.warmUp()
	r.occupy(2, "n")
	h := r.mustAcquire(request("n"))
	expect.NoError(t, h.PrepareDetach(t.Context(), ttl))
	if r.value(2, "n").Owner != "a-rival.1" {
		t.Error("Detach has overwritten another owner's key")
	}

	gone := r.mustAcquireOnAll("gone")
	r.deleteKey(0, "gone")
	r.deleteKey(1, "gone")
	if err := gone.PrepareDetach(t.Context(), ttl); !errors.Is(err, driver.ErrNotHeld) || r.countNodes("gone", "") != 1 {
		t.Errorf("PrepareDetach of a lost lock: %v, and then %d nodes have it", err, r.countNodes("gone", ""))
	}

	for _, p := range proxies {
		p.Refuse()
		p.Reset()
	}
	expect.NoError(t, h.PrepareDetach(t.Context(), ttl)) // its lease is as good as before
}

// The node gets the time that the others have left, even if the extension is shorter.
func TestExtendRefills(t *testing.T) {
	t.Parallel()
	r := openNodes(t, 3)
	h := r.mustAcquireOnAll("n")
	for _, d := range []time.Duration{time.Hour, time.Second} {
		r.deleteKey(2, "n")
		expect.NoError(t, r.peer().Extend(t.Context(), "n", h.Number, d))
		if v, left := r.value(2, "n"), r.pttl(2, "n"); v.Number != h.Number || v.Metadata != "test" || left < 55*time.Minute || left > time.Hour {
			t.Errorf("after an extension by %v, the node has %+v for %v", d, v, left)
		}
	}
}

// The third node answers long after the others, and has lost its data.
func TestDistantNodeIsRefilled(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, refill := range map[string]func(*testing.T, *testDriver, heldLock) error{
		"Renew":  func(t *testing.T, _ *testDriver, h heldLock) error { return h.Renew(t.Context()) },
		"Detach": func(t *testing.T, _ *testDriver, h heldLock) error { return h.PrepareDetach(t.Context(), ttl) },
		"Extend": func(t *testing.T, r *testDriver, h heldLock) error { return r.Extend(t.Context(), "n", h.Number, ttl) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, proxies := openProxied(t, 3, &Options{NodeTimeout: defaultTimeouts})
			r.warmUp()
			h := r.mustAcquireOnAll("n")
			proxies[2].Delay(2 * conn.SlowAnswer)
			expect.NoError(t, h.Renew(t.Context())) // shows that the node is slow
			r.group.Wait()
			r.deleteKey(2, "n")
			expect.NoError(t, refill(t, r, h))
			if r.group.Wait(); r.countNodes("n", h.req.Owner) != 3 {
				t.Error("the distant node has not got the lock back")
			}
		})
	}
}

// A job extends a hold and ends, before its first request has reached the third node.
func TestCloseWaitsForExtend(t *testing.T) {
	t.Parallel()
	r, proxies := openProxied(t, 3, nil)
	r.warmUp()
	h := r.mustAcquireOnAll("n")
	job := open(t, nil, []string{proxies[0].Addr(), proxies[1].Addr(), proxies[2].Addr()}, &Options{Prefix: r.opt.Prefix})
	release := make(chan struct{})
	job.nodes[2].Client.AddHook(redistest.BeforeEach(func(redis.Cmder) { <-release }))
	job.silence(2)
	expect.NoError(t, job.Extend(t.Context(), "n", h.Number, time.Hour))
	time.AfterFunc(conn.SlowAnswer, func() { close(release) })
	expect.NoError(t, job.Close(t.Context()))
	eventually(t, "the third node has the extension", func() bool { return r.pttl(2, "n") > ttl })
}

// The hold expires on a majority between the two rounds. The third node must not keep it for an hour.
func TestLateExtendLeavesNothing(t *testing.T) {
	t.Parallel()
	r := openNodes(t, 3)
	h := r.mustAcquireOnAll("n")
	_, err := r.Inspect(t.Context(), "n") // loads the script
	expect.NoError(t, err)
	r.group.Wait()
	for i := range 2 {
		r.afterScripts(i, 1, func() { r.deleteKey(i, "n") })
	}
	if err := r.Extend(t.Context(), "n", h.Number, time.Hour); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Extend: %v", err)
	}
	eventually(t, "no node has the lock", func() bool { return r.countNodes("n", "") == 0 })
}
