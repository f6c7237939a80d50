package redlockbackend

import (
	"crypto/rand"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

func TestMain(m *testing.M) {
	backendtest.Main(m, func(addrs []string, prefix string, opts ...distlock.Option) (*distlock.Client, error) {
		return New(newClients(addrs), &Options{Prefix: prefix, NodeTimeout: patientTimeout}, opts...)
	})
}

func TestConformance(t *testing.T) {
	redistest.AwaitAge(t, testbed.Addrs(testbed.RedisNodes(t, 5))...)
	conformance.Run(t, func(t *testing.T) conformance.Harness { return newHarness(t, testbed.RedisNodes(t, 5)) })
}

// Redlock has no sessions, FIFO or sharing. The other cases are for backends that lack one of its capabilities.
func TestConformanceSkips(t *testing.T) {
	backendtest.ClaimsAsDocumented(t, capabilities)
	backendtest.SkipsOnly(t, []string{
		"fairness/arrival-order", "fairness/cancelled-waiters", "fairness/last-holder-queues-again",
		"fairness/trylock-does-not-overtake", "fairness/hand-offs-are-limited",
		"loss/shared-session", "loss/shared-session-with-many-locks",
		"ttl/per-client",
		"sharing/readers-and-writers", "sharing/any-release-admits", "sharing/limit-under-contention",
		"sharing/arrival-order", "sharing/other-limit", "sharing/tokens", "sharing/own-lease", "sharing/inspect",
		"sharing/list",
		"inspect/waiters",
		"driver/one-seat-per-sharer", "driver/release-leaves-the-queue", "driver/session-end",
		"driver/nothing-extends-an-ended-session", "driver/abandoned-place-expires",
		"capabilities/fencing-not-claimed",
	}, &harness{}, &restartHarness{})
}

func TestCount(t *testing.T) {
	t.Parallel()
	h := newHarness(t, testbed.RedisNodes(t, 5))
	l := redisnode.Layout{Prefix: h.prefix}
	putOnOneNode := func(key string) error { return h.admin[3].Set(t.Context(), key, "", time.Hour).Err() }
	backendtest.CountsOnlyStrays(t, h, putOnOneNode, h.prefix+":stray", l.Done("job"), l.Clock("job"))
}

// TestConformanceAcrossRestarts runs the cases that restart the servers. Each case has
// separate servers.
func TestConformanceAcrossRestarts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	conformance.RunRestarts(t, capabilities, func(t *testing.T) conformance.Harness {
		h := &restartHarness{newHarness(t, testbed.RedisNodes(t, 5, testbed.Own()))}
		endQuarantine(t, h.prefix, h.admin)
		return h
	})
}

// TestConformanceWithDeadNodes runs some cases with two of five nodes dead: one refuses
// connections, and the other does not answer.
func TestConformanceWithDeadNodes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, c := range conformance.Cases() {
		switch c.Name {
		case "once/one-run", "exclusion/counter", "exclusion/stale-unlock-is-harmless", "fencing/grows-over-end-of-lease", "fencing/tokens-grow-under-contention":
			t.Run(c.Name, func(t *testing.T) {
				t.Parallel()
				h := newHarness(t, testbed.RedisNodes(t, 5))
				h.disturb = func(ps []*faultproxy.Proxy) {
					ps[1].Refuse()
					ps[3].Cut()
				}
				c.Run(t, h)
			})
		}
	}
}

// harness implements conformance.Harness. Its clients use the same servers and prefix.
type harness struct {
	backendtest.Network
	servers []*testbed.Server
	prefix  string
	admin   []redis.UniversalClient
	disturb func([]*faultproxy.Proxy) // if not nil, called with the proxies of each new client
}

var (
	_ conformance.DriverOpener = (*harness)(nil)
	_ conformance.Expirer      = (*harness)(nil)
	_ conformance.Partitioner  = (*harness)(nil)
	_ conformance.Delayer      = (*harness)(nil)
	_ conformance.Revoker      = (*harness)(nil)
	_ conformance.Counter      = (*harness)(nil)
	_ conformance.Spawner      = (*harness)(nil)
	_ conformance.TTLer        = (*harness)(nil)
	_ conformance.Restarter    = (*restartHarness)(nil)
)

func newHarness(t testing.TB, servers []*testbed.Server) *harness {
	h := &harness{
		servers: servers,
		prefix:  "c-" + rand.Text(),
		admin:   newClients(testbed.Addrs(servers)),
	}
	t.Cleanup(func() { closeAll(h.admin) })
	return h
}

func (h *harness) options() *Options {
	return &Options{Prefix: h.prefix, NodeTimeout: patientTimeout}
}

// NewClient connects each client through its own proxies, so that Partition and Delay can
// affect a single client. Read timeouts are short, so that Close does not wait long for
// requests without an answer.
func (h *harness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	ps, through := backendtest.Proxies(t, h.servers)
	if h.disturb != nil {
		h.disturb(ps)
	}
	clients := newClients(through, func(o *redis.Options) { o.ReadTimeout, o.ContextTimeoutEnabled = time.Second, true })
	t.Cleanup(func() { closeAll(clients) })
	l, err := New(clients, h.options(), opts...)
	if err != nil {
		t.Fatal(err)
	}
	h.Add(l, ps...)
	return l
}

func (h *harness) NewRevocableClient(t testing.TB, opts ...distlock.Option) (*distlock.Client, func()) {
	t.Helper()
	clients, revoke := redistest.NewUser(t, testbed.Addrs(h.servers)...)
	l, err := New(clients, h.options(), opts...)
	if err != nil {
		t.Fatal(err)
	}
	return l, revoke
}

func (h *harness) OpenDriver(t testing.TB) driver.Driver {
	t.Helper()
	clients := newClients(testbed.Addrs(h.servers))
	t.Cleanup(func() { closeAll(clients) })
	d, err := newBackend(clients, h.options())
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// TTL is long because nodes have to answer within a quarter of it, even on a busy machine.
func (h *harness) TTL() time.Duration { return 3 * time.Second }

func (h *harness) Capabilities() driver.Capabilities { return capabilities }

func (h *harness) Expire(t testing.TB, name string) {
	t.Helper()
	key := redisnode.Layout{Prefix: h.prefix}.Lock(name)
	redistest.ExpireOnNodes(t, h.admin, key)
}

func (h *harness) Count(t testing.TB) int { return backendtest.Count(t, h.OpenDriver(t)) }

func (h *harness) Worker(t testing.TB) *exec.Cmd {
	return backendtest.Worker(t, h.prefix, testbed.Addrs(h.servers)...)
}

type restartHarness struct{ *harness }

// Restart skips the pause that follows, so that the cases need not wait for 30 s.
func (h *restartHarness) Restart(t testing.TB) {
	var wg sync.WaitGroup
	for _, s := range h.servers {
		wg.Go(func() {
			if err := s.Fault().Restart(t.Context(), true); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	endQuarantine(t, h.prefix, h.admin)
}
