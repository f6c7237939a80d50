package pgbackend

import (
	"net"
	"os/exec"
	"strings"
	"testing"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/tier"
)

// TestConformance has a harness, for the cases that need more than a URL.
func TestConformance(t *testing.T) {
	conformance.Run(t, func(t *testing.T) conformance.Harness { return newHarness(t) })
}

// internal/test/deployments runs the other areas.
func TestConformanceThroughPgBouncer(t *testing.T) {
	tier.Slow(t)
	pooler := testbed.PgBouncer(t, testbed.Postgres(t, unkind))
	conformance.RunURL(t, pooler.PostgresURL(), "driver", "list")
}

func TestConformanceAcrossRestarts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	conformance.RunRestarts(t, new(backend).Capabilities(), func(t *testing.T) conformance.Harness {
		return restartHarness{newHarness(t, testbed.Own())}
	})
}

// PostgreSQL has no sessions, notifications, FIFO or sharing. The other cases are for backends that lack one of its
// capabilities.
func TestConformanceSkips(t *testing.T) {
	h := &harness{}
	backendtest.ClaimsAsDocumented(t, h.Capabilities())
	backendtest.SkipsOnly(t, []string{
		"waiting/pushed",
		"fairness/arrival-order", "fairness/cancelled-waiters", "fairness/last-holder-queues-again",
		"fairness/trylock-does-not-overtake", "fairness/hand-offs-are-limited",
		"loss/shared-session", "loss/shared-session-with-many-locks",
		"ttl/per-client",
		"sharing/readers-and-writers", "sharing/any-release-admits", "sharing/limit-under-contention",
		"sharing/arrival-order", "sharing/other-limit", "sharing/tokens", "sharing/own-lease", "sharing/inspect",
		"sharing/list",
		"inspect/waiters",
		"driver/one-seat-per-sharer", "driver/release-leaves-the-queue", "driver/release-is-announced",
		"driver/session-end", "driver/nothing-extends-an-ended-session", "driver/abandoned-place-expires",
		"capabilities/fencing-not-claimed",
	}, h, restartHarness{h})
}

// All harnesses of a server share the tables in public.
type harness struct {
	backendtest.Network
	server *testbed.Server
	prefix string
}

func newHarness(t testing.TB, opts ...testbed.Option) *harness {
	return &harness{server: testbed.Postgres(t, append(opts, unkind)...), prefix: newName()}
}

func (h *harness) store(t testing.TB) *store { return &store{t, h.server, "public"} }

func (h *harness) Capabilities() driver.Capabilities { return new(backend).Capabilities() }

func (h *harness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	proxy := h.server.Proxy(t)
	c := client(t, strings.Replace(h.server.PostgresURL(), h.server.Addr(), proxy.Addr(), 1)+"&prefix="+h.prefix, opts...)
	h.Add(c, proxy)
	return c
}

func (h *harness) NewRevocableClient(t testing.TB, opts ...distlock.Option) (*distlock.Client, func()) {
	s := h.store(t)
	s.driver() // creates the tables
	role, url := s.newRole()
	s.exec("GRANT pg_read_all_data, pg_write_all_data TO " + role)
	return client(t, url+"&prefix="+h.prefix, opts...), func() { s.exec("REVOKE pg_read_all_data, pg_write_all_data FROM " + role) }
}

func (h *harness) OpenDriver(t testing.TB) driver.Driver {
	d, err := open(t.Context(), driver.Config{URL: h.server.PostgresURL(), Prefix: h.prefix, Dial: new(net.Dialer).DialContext})
	must(t, err)
	return d
}

func (h *harness) Expire(t testing.TB, name string) {
	h.store(t).exec("UPDATE public.distlock_locks SET expires = now() WHERE prefix = $1 AND name = $2", []byte(h.prefix), []byte(name))
}

func (h *harness) Count(t testing.TB) int {
	return h.store(t).exec("SELECT FROM public.distlock_locks WHERE prefix = $1", []byte(h.prefix))
}

func (h *harness) Worker(t testing.TB) *exec.Cmd {
	return backendtest.Worker(t, h.prefix, h.server.PostgresURL())
}

type restartHarness struct{ *harness }

func (h restartHarness) Restart(t testing.TB) { h.server.Restart(t, true) }
