// Package backendtest has what the backends' tests on real servers share: parts of their conformance
// harnesses, and checks of outages, standbys, lists, tools and the examples in docs/wire.md.
package backendtest

import (
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// workerEnv is set in worker processes. The value is "address,address,… prefix".
const workerEnv = "DISTLOCK_BACKEND_WORKER"

// Main runs the tests or, in a process from Worker, a worker of the conformance suite.
func Main(m *testing.M, newClient func(addrs []string, prefix string, opts ...distlock.Option) (*distlock.Client, error)) {
	addrs, prefix, isWorker := strings.Cut(os.Getenv(workerEnv), " ")
	if !isWorker {
		testbed.Main(m)
		return
	}
	conformance.WorkerMain(func(opts ...distlock.Option) (*distlock.Client, error) {
		return newClient(strings.Split(addrs, ","), prefix, opts...)
	})
}

// Worker returns a command that starts the test binary as a worker. Its TestMain must call Main.
func Worker(t testing.TB, prefix string, addrs ...string) *exec.Cmd {
	exe, err := os.Executable()
	expect.NoError(t, err)
	cmd := exec.Command(exe)
	cmd.Env = append(os.Environ(), workerEnv+"="+strings.Join(addrs, ",")+" "+prefix)
	return cmd
}

// Count implements conformance.Counter with a driver, which it closes.
func Count(t testing.TB, d driver.Driver) int {
	t.Helper()
	n, err := admin.CountAndClose(t.Context(), d)
	expect.NoError(t, err)
	return n.Keys
}

// CountsOnlyStrays checks that h counts a key that belongs to no lock, but none of the uncounted ones. put
// writes a key.
func CountsOnlyStrays(t *testing.T, h conformance.Counter, put func(key string) error, stray string, uncounted ...string) {
	t.Helper()
	before := h.Count(t)
	for _, key := range append(uncounted, stray) {
		expect.NoError(t, put(key))
	}
	if after := h.Count(t); after != before+1 {
		t.Errorf("the count has gone from %d to %d, want one more", before, after)
	}
}

// Proxies starts a proxy for each server, and also returns the addresses of the proxies.
func Proxies(t testing.TB, servers []*testbed.Server) (proxies []*faultproxy.Proxy, addrs []string) {
	for _, s := range servers {
		p := s.Proxy(t)
		proxies, addrs = append(proxies, p), append(addrs, p.Addr())
	}
	return proxies, addrs
}

// A Network makes the harness that embeds it a Partitioner and a Delayer. The zero value has no Clients.
type Network struct {
	mu      sync.Mutex
	proxies map[*distlock.Client][]*faultproxy.Proxy
}

// Add records the proxies of c. No other Client may use them.
func (n *Network) Add(c *distlock.Client, proxies ...*faultproxy.Proxy) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.proxies == nil {
		n.proxies = make(map[*distlock.Client][]*faultproxy.Proxy)
	}
	n.proxies[c] = proxies
}

// Partition cuts c off from all servers.
func (n *Network) Partition(t testing.TB, c *distlock.Client) (heal func()) {
	return n.disturb(t, c, (*faultproxy.Proxy).Cut)
}

// Delay delays requests and replies by d each.
func (n *Network) Delay(t testing.TB, c *distlock.Client, d time.Duration) (stop func()) {
	return n.disturb(t, c, func(p *faultproxy.Proxy) { p.Delay(d) })
}

// Place is like Delay, but spares the servers at the Client's own site. The servers take turns among the sites.
func (n *Network) Place(t testing.TB, c *distlock.Client, site, sites int, d time.Duration) (stop func()) {
	server := 0
	return n.disturb(t, c, func(p *faultproxy.Proxy) {
		if server%sites != site {
			p.Delay(d)
		}
		server++
	})
}

func (n *Network) disturb(t testing.TB, c *distlock.Client, fault func(*faultproxy.Proxy)) (heal func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	proxies := n.proxies[c]
	if len(proxies) == 0 {
		t.Fatal("the Client has no proxies")
	}
	for _, p := range proxies {
		fault(p)
	}
	return func() {
		for _, p := range proxies {
			p.Heal()
		}
	}
}
