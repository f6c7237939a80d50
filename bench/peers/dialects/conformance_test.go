package dialects

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

var allAreas = os.Getenv("DISTLOCK_MINIREDIS") == "all"

// scriptAreas have the cases that depend most on the scripts. All areas would keep a core busy for more than a
// minute, since miniredis starts a new Lua for each script. This runs them:
//
//	DISTLOCK_MINIREDIS=all go test -C bench/peers -run TestMiniredis ./dialects
var scriptAreas = []string{"driver", "sharing"}

// The harness is no Revoker, since miniredis has no ACL commands. That leaves out loss/credentials-revoked and
// loss/credentials-revoked-with-many-locks.
func TestMiniredisConformance(t *testing.T) {
	tier.Slow(t)
	areas := scriptAreas
	if allAreas {
		areas = nil
	}
	for name, nodes := range backends {
		t.Run(name, func(t *testing.T) {
			if !allAreas { // these cases mostly wait
				t.Parallel()
			}
			conformance.Run(t, func(t *testing.T) conformance.Harness { return newHarness(t, nodes) }, areas...)
		})
	}
}

// A harness runs a conformance case on its own miniredis servers, whose keys expire by the clock.
type harness struct {
	backendtest.Network
	servers minis
	caps    driver.Capabilities
}

var (
	_ conformance.DriverOpener = (*harness)(nil)
	_ conformance.Expirer      = (*harness)(nil)
	_ conformance.Partitioner  = (*harness)(nil)
	_ conformance.Delayer      = (*harness)(nil)
	_ conformance.Restarter    = (*harness)(nil)
	_ conformance.Spawner      = (*harness)(nil)
	_ conformance.Counter      = (*harness)(nil)
	_ conformance.TTLer        = (*harness)(nil)
)

func newHarness(t *testing.T, nodes int) *harness {
	h := &harness{servers: startMinis(t, nodes)}
	for _, m := range h.servers {
		m.ClockTTL(true)
	}
	d := h.OpenDriver(t)
	h.caps = d.Capabilities()
	must(t, d.Close(t.Context()))
	return h
}

func (h *harness) Capabilities() driver.Capabilities { return h.caps }

func (h *harness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	var proxies []*faultproxy.Proxy
	var addrs []string
	for _, addr := range h.servers.addrs() {
		p, err := faultproxy.New(addr)
		must(t, err)
		t.Cleanup(func() { _ = p.Close() })
		proxies, addrs = append(proxies, p), append(addrs, p.Addr())
	}
	c := openURL(t, urlOf(addrs), opts...)
	h.Add(c, proxies...)
	return c
}

// TTL is long because the servers share this process, and are slow with the race detector.
func (h *harness) TTL() time.Duration { return 3 * time.Second }

func (h *harness) Worker(t testing.TB) *exec.Cmd {
	return backendtest.Worker(t, "", h.servers.addrs()...)
}

func (h *harness) Restart(t testing.TB) {
	for _, m := range h.servers {
		m.Close()
		must(t, m.Restart())
	}
}

func (h *harness) OpenDriver(t testing.TB) driver.Driver {
	return backendtest.OpenDriver(t, urlOf(h.servers.addrs()), "")
}

func (h *harness) Count(t testing.TB) int { return backendtest.Count(t, h.OpenDriver(t)) }

func (h *harness) Expire(t testing.TB, name string) {
	if len(h.servers) == 1 {
		h.servers[0].Del(redisnode.Layout{Prefix: "distlock"}.Lock(name))
		return
	}
	var nodes []redis.UniversalClient
	for _, addr := range h.servers.addrs() {
		c := redis.NewClient(&redis.Options{Addr: addr})
		defer c.Close()
		nodes = append(nodes, c)
	}
	redistest.ExpireOnNodes(t, nodes, redisnode.Layout{Prefix: "distlock-redlock"}.Lock(name))
}
