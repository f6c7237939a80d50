package redisbackend

import (
	"crypto/rand"
	"os/exec"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

func TestConformance(t *testing.T) {
	redistest.AwaitAge(t, testbed.Redis(t).Addr())
	conformance.Run(t, func(t *testing.T) conformance.Harness { return newHarness(t, testbed.Redis(t)) })
}

// Redis has no sessions. The other cases are for backends that lack one of its capabilities.
func TestConformanceSkips(t *testing.T) {
	backendtest.ClaimsAsDocumented(t, capabilities)
	backendtest.SkipsOnly(t, []string{
		"loss/shared-session", "loss/shared-session-with-many-locks",
		"ttl/per-client",
		"sharing/unsupported",
		"driver/session-end", "driver/nothing-extends-an-ended-session",
		"capabilities/fencing-not-claimed", "capabilities/fifo-not-claimed",
	}, &harness{}, &restartHarness{})
}

func TestCount(t *testing.T) {
	t.Parallel()
	h := newHarness(t, testbed.Redis(t))
	l := redisnode.Layout{Prefix: h.prefix}
	put := func(key string) error { return h.admin.Set(t.Context(), key, "", time.Hour).Err() }
	backendtest.CountsOnlyStrays(t, h, put, l.Dead("job", "owner"), l.Done("job"), l.Clock("job"), h.prefix+"2:other")
}

// TestConformanceAcrossRestarts runs the cases that restart the server. Each case has its
// own server.
func TestConformanceAcrossRestarts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	conformance.RunRestarts(t, capabilities, func(t *testing.T) conformance.Harness {
		return &restartHarness{newHarness(t, testbed.Redis(t, testbed.Own()))}
	})
}

// A harness runs conformance cases on a Redis server, with a unique prefix.
type harness struct {
	backendtest.Network
	srv    *testbed.Server
	prefix string
	admin  *redis.Client
}

var (
	_ conformance.DriverOpener = (*harness)(nil)
	_ conformance.Expirer      = (*harness)(nil)
	_ conformance.Partitioner  = (*harness)(nil)
	_ conformance.Delayer      = (*harness)(nil)
	_ conformance.Revoker      = (*harness)(nil)
	_ conformance.Counter      = (*harness)(nil)
	_ conformance.Spawner      = (*harness)(nil)
	_ conformance.Restarter    = (*restartHarness)(nil)
)

func newHarness(t testing.TB, srv *testbed.Server) *harness {
	h := &harness{
		srv:    srv,
		prefix: "c-" + rand.Text(),
		admin:  redis.NewClient(&redis.Options{Addr: srv.Addr()}),
	}
	t.Cleanup(func() { _ = h.admin.Close() })
	return h
}

// NewClient connects each Client through its own proxy, so that Partition can cut the
// connection. The short ReadTimeout limits how long Close waits for unanswered requests.
func (h *harness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	proxy := h.srv.Proxy(t)
	c := redis.NewClient(&redis.Options{Addr: proxy.Addr(), ReadTimeout: time.Second, ContextTimeoutEnabled: true})
	t.Cleanup(func() { _ = c.Close() })
	l, err := New(c, &Options{Prefix: h.prefix}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	h.Add(l, proxy)
	return l
}

func (h *harness) NewRevocableClient(t testing.TB, opts ...distlock.Option) (*distlock.Client, func()) {
	t.Helper()
	clients, revoke := redistest.NewUser(t, h.srv.Addr())
	l, err := New(clients[0], &Options{Prefix: h.prefix}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return l, revoke
}

func (h *harness) OpenDriver(t testing.TB) driver.Driver {
	t.Helper()
	c := redis.NewClient(&redis.Options{Addr: h.srv.Addr(), ContextTimeoutEnabled: true})
	t.Cleanup(func() { _ = c.Close() })
	d, err := newBackend(c, &Options{Prefix: h.prefix})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func (h *harness) Capabilities() driver.Capabilities { return capabilities }

func (h *harness) Expire(t testing.TB, name string) {
	t.Helper()
	if err := h.admin.Del(t.Context(), redisnode.Layout{Prefix: h.prefix}.Lock(name)).Err(); err != nil {
		t.Fatal(err)
	}
}

func (h *harness) Count(t testing.TB) int { return backendtest.Count(t, h.OpenDriver(t)) }

func (h *harness) Worker(t testing.TB) *exec.Cmd {
	return backendtest.Worker(t, h.prefix, h.srv.Addr())
}

type restartHarness struct{ *harness }

// Restart also ends the pause that follows, which the cases would not wait for.
func (h *restartHarness) Restart(t testing.TB) {
	h.srv.Restart(t, true)
	expect.NoError(t, redistest.EndQuarantine(t.Context(), h.admin, h.prefix))
}

func TestConformanceOnCluster(t *testing.T) {
	tier.Slow(t)
	k := newCluster(t)
	conformance.Run(t, func(t *testing.T) conformance.Harness {
		prefix := "c-" + rand.Text()
		k.endQuarantine(prefix)
		return &clusterHarness{k, prefix}
	})
}

type clusterHarness struct {
	k      *cluster
	prefix string
}

func (h *clusterHarness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: h.k.addrs, ContextTimeoutEnabled: true})
	t.Cleanup(func() { _ = c.Close() })
	l, err := New(c, &Options{Prefix: h.prefix}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func (h *clusterHarness) Capabilities() driver.Capabilities { return capabilities }

func (h *clusterHarness) Count(t testing.TB) int {
	return backendtest.Count(t, backendtest.OpenDriver(t, "redis+cluster://"+h.k.addrs[0]+"?prefix="+h.prefix, ""))
}

func (h *clusterHarness) Expire(t testing.TB, name string) {
	t.Helper()
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: h.k.addrs})
	defer c.Close()
	if err := c.Del(t.Context(), redisnode.Layout{Prefix: h.prefix}.Lock(name)).Err(); err != nil {
		t.Fatal(err)
	}
}
