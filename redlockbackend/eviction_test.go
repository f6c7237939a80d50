package redlockbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
)

// evictingNodes returns servers that other tests with this policy use, too. They are far from full, so only evict removes keys.
func evictingNodes(t *testing.T, n int, policy string) []*testbed.Server {
	return testbed.RedisNodes(t, n, testbed.RedisArgs("--maxmemory", "1gb", "--maxmemory-policy", policy))
}

// evict deletes keys on all nodes, once the requests of r have ended.
func (r *testDriver) evict(keys ...string) {
	r.t.Helper()
	r.group.Wait()
	for _, c := range r.raw {
		expect.NoError(r.t, c.Del(r.t.Context(), keys...).Err())
	}
}

// wantCopies checks on how many nodes a key has a copy, once the requests of r have ended.
func (r *testDriver) wantCopies(key string, want int) {
	r.t.Helper()
	r.group.Wait()
	got := 0
	for i, c := range r.raw {
		has := c.HExists(r.t.Context(), r.layout.Copies(0), key).Val()
		if has {
			got++
		}
		if due := c.ZScore(r.t.Context(), r.layout.Due(0), key).Err() == nil; due != has {
			r.t.Errorf("node %d has a copy of %s: %v, but its expiry: %v", i, key, has, due)
		}
	}
	if got != want {
		r.t.Errorf("%d nodes have a copy of %s, want %d", got, key, want)
	}
}

// timeLeft returns the PTTL of a lock on node 0, after its key was restored from its copy.
func (r *testDriver) timeLeft(name string) time.Duration {
	r.t.Helper()
	r.evict(r.layout.Lock(name))
	r.wantHeld(request(name))
	r.group.Wait()
	return r.raw[0].PTTL(r.t.Context(), r.layout.Lock(name)).Val()
}

func TestEvictedLock(t *testing.T) {
	t.Parallel()
	for name, check := range map[string]func(*testing.T, *testDriver, heldLock){
		"rival": func(_ *testing.T, r *testDriver, _ heldLock) { r.wantHeld(request("n")) },
		"repeated try": func(t *testing.T, r *testDriver, h heldLock) {
			h.req.TTL *= 2
			_, err := h.acquireOn(r.nodes[0], h.try, h.Number)
			expect.NoError(t, err)
			if left := r.timeLeft("n"); left <= ttl {
				t.Errorf("the copy lasts %v, want about %v", left, h.req.TTL)
			}
		},
		"second round": func(t *testing.T, r *testDriver, h heldLock) {
			if v, err := h.acceptOn(r.nodes[0], h.try, h.Number+1); v.verdict != "accepted" {
				t.Fatalf("accept: %+v, %v", v, err)
			}
			r.raw[0].PExpire(t.Context(), h.keys.lock, ttl/2) // as if the round came late
			_, err := h.acceptOn(r.nodes[0], h.try, h.Number+2)
			expect.NoError(t, err)
			if left, v := r.timeLeft("n"), r.value(0, "n"); left > ttl*3/4 || v.Number != h.Number+2 {
				t.Errorf("the copy has %+v for %v, want the number %d for %v", v, left, h.Number+2, ttl/2)
			}
		},
		"renewal": func(t *testing.T, r *testDriver, h heldLock) {
			h.req.TTL *= 2
			expect.NoError(t, h.Renew(t.Context()))
			if left := r.timeLeft("n"); left <= ttl {
				t.Errorf("the copy lasts %v, want about %v", left, h.req.TTL)
			}
		},
		"refill": func(t *testing.T, r *testDriver, h heldLock) {
			r.raw[0].HDel(t.Context(), r.layout.Copies(0), h.keys.lock)
			expect.NoError(t, h.Renew(t.Context()))
			r.wantCopies(h.keys.lock, 3)
		},
		"refill of a rival": func(t *testing.T, r *testDriver, h heldLock) {
			call := r.lock(request("n")).refillCall(r.nodes[0], time.Now().Add(ttl))
			if n, err := r.nodes[0].Run(t.Context(), call)[0].Count(); n != 0 || err != nil {
				t.Errorf("the refill has replaced the lock: %v, %v", n, err)
			}
		},
		"Inspect": func(t *testing.T, r *testDriver, h heldLock) {
			if info, err := r.Inspect(t.Context(), "n"); err != nil || info.Number != h.Number {
				t.Errorf("Inspect: %+v, %v", info, err)
			}
		},
		"list": func(t *testing.T, r *testDriver, _ heldLock) {
			var names []string
			for l, err := range r.client().Locks(t.Context(), "") {
				expect.NoError(t, err)
				names = append(names, l.Name)
			}
			if !slices.Equal(names, []string{"n"}) {
				t.Errorf("Locks: %q", names)
			}
		},
		"Extend": func(t *testing.T, r *testDriver, h heldLock) {
			r.raw[0].HDel(t.Context(), r.layout.Copies(0), h.keys.lock) // needs a refill
			expect.NoError(t, r.peer().Extend(t.Context(), "n", h.Number, 2*ttl))
			r.wantCopies(h.keys.lock, 3)
			if left := r.timeLeft("n"); left <= ttl {
				t.Errorf("the copy lasts %v, want about %v", left, 2*ttl)
			}
		},
		"ForceUnlock": func(t *testing.T, r *testDriver, h heldLock) {
			operator := r.peer()
			expect.NoError(t, operator.Remove(t.Context(), "n", h.Number))
			operator.group.Wait()
			r.wantCopies(h.keys.lock, 0)
			if err := h.Renew(t.Context()); !errors.Is(err, driver.ErrNotHeld) {
				t.Errorf("Renew after ForceUnlock: %v", err)
			}
		},
		"release": func(_ *testing.T, r *testDriver, h heldLock) {
			r.mustRelease(h)
			r.wantCopies(h.keys.lock, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := openProtected(t, evictingNodes(t, 3, "volatile-lru"))
			h := r.mustAcquireOnAll("n")
			r.evict(h.keys.lock)
			check(t, r, h)
		})
	}
}

func TestEvictedMark(t *testing.T) {
	t.Parallel()
	r := openProtected(t, evictingNodes(t, 3, "volatile-lru"))
	h, key := r.mustAcquireOnAll("n"), r.layout.Done("n")
	r.evict(h.keys.lock)
	expect.NoError(t, h.Mark(t.Context(), time.Hour))

	r.evict(key)
	if marked, err := h.Marked(t.Context()); !marked {
		t.Errorf("Marked: %v, %v", marked, err)
	}
	r.evict(key)
	var names []string
	for mark, err := range r.client().Marks(t.Context(), "") {
		expect.NoError(t, err)
		names = append(names, mark.Name)
	}
	if !slices.Equal(names, []string{"n"}) {
		t.Errorf("Marks: %q", names)
	}
	r.evict(key)
	if found, err := r.peer().Forget(t.Context(), "n"); !found {
		t.Errorf("Forget: %v, %v", found, err)
	}
	r.wantCopies(key, 0)
	if marked, err := h.Marked(t.Context()); marked || err != nil {
		t.Errorf("Marked after Forget: %v, %v", marked, err)
	}
}

func TestPolicySetLater(t *testing.T) {
	t.Parallel()
	r := openProtected(t, testbed.RedisNodes(t, 3, testbed.Own()))
	operator := r.peer()
	operator.warmUp()
	first, second := r.mustAcquireOnAll("first"), r.mustAcquireOnAll("second")
	r.occupy(0, "first") // so this lock cannot ask that node for its policy
	for _, c := range r.raw {
		expect.NoError(t, c.ConfigSet(t.Context(), "maxmemory-policy", "volatile-lru").Err())
	}
	expect.NoError(t, errors.Join(r.RenewAll(t.Context(), []driver.Lock{first.lock, second.lock})...))
	r.wantCopies(first.keys.lock, 2)
	r.wantCopies(second.keys.lock, 3)

	// A driver that has checked the nodes before knows nothing of the copies.
	r.evict(first.keys.lock, second.keys.lock)
	expect.NoError(t, operator.Remove(t.Context(), "second", second.Number))
	operator.group.Wait()
	r.wantCopies(second.keys.lock, 0)
	if _, err := operator.lock(request("first")).Acquire(t.Context()); err == nil {
		t.Error("two holders at once")
	}
}

// The rules of distlock 0.5.0 allow no commands for hashes and sorted sets.
func TestUserWithoutCopies(t *testing.T) {
	t.Parallel()
	s, prefix := evictingNodes(t, 3, "volatile-lru"), testbed.Name(t)
	openAs := func(user, rules string) *testDriver {
		opt := &Options{Prefix: prefix, Quarantine: defaultQuarantine}
		login := redistest.SetUser(t, testbed.Addrs(s), user, strings.Fields(rules)...)
		r := open(t, s, testbed.Addrs(s), opt, login)
		r.skipPause()
		return r
	}
	old := openAs(prefix+"-old", redisnode.Layout{Prefix: prefix}.Rules(false))
	use := func(name string, rival *testDriver) {
		t.Helper()
		h := old.mustAcquireOnAll(name)
		rival.wantHeld(request(name))
		expect.NoError(t, h.Renew(t.Context()))
		expect.NoError(t, h.Mark(t.Context(), time.Hour))
		if found, err := old.Forget(t.Context(), name); !found {
			t.Errorf("Forget: %v, %v", found, err)
		}
		old.mustReleaseOnAll(h)
		old.mustRelease(rival.mustAcquireOnAll(name))
	}
	use("alone", old)
	if text := fmt.Sprint(old.warnings); !strings.Contains(text, "+hset") {
		t.Errorf("the warnings do not name the missing rules: %s", text)
	}

	full := openAs(prefix+"-full", strings.ReplaceAll(strings.Join(redistest.DocumentedRules(t, "redlock"), " "), defaultPrefix, prefix))
	h := full.mustAcquireOnAll("copied")
	old.wantHeld(request("copied"))
	use("beside", full)
	full.wantCopies(h.keys.lock, 3)
}

func TestOnceAfterEvictionOfCopies(t *testing.T) {
	t.Parallel()
	r := openProtected(t, evictingNodes(t, 2, "allkeys-lru")) // both are needed for a majority, so neither lags behind
	c := r.client()
	once := func() (bool, error) {
		return distlock.Once(t.Context(), c, "job", time.Hour, func(context.Context, *distlock.Lock) error { return nil })
	}
	if ran, err := once(); !ran || err != nil {
		t.Fatalf("Once: %v, %v", ran, err)
	}
	r.evict(r.layout.Done("job"), r.layout.Copies(0))
	if _, err := c.TryLock(t.Context(), "other"); err == nil || !strings.Contains(err.Error(), "maxmemory-policy") {
		t.Errorf("TryLock: %v, want a pause that names maxmemory-policy", err)
	}
	r.skipPause()
	if ran, err := once(); ran || err == nil || !strings.Contains(err.Error(), "maxmemory-policy is allkeys-lru") {
		t.Errorf("Once: %v, %v; want an error that names maxmemory-policy", ran, err)
	}
	_, err := c.TryLock(t.Context(), "other")
	expect.NoError(t, err)
}
