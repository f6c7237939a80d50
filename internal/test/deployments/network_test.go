//go:build deployments

package deployments

import (
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
)

// routes are the proxies of one Client, by the address of their server.
type routes map[string]*faultproxy.Proxy

func newRoutes(t testing.TB, servers []*testbed.Server) routes {
	r := routes{}
	for _, s := range servers {
		r[s.Addr()] = s.Proxy(t)
	}
	return r
}

// network makes a harness a Partitioner and a Delayer. The zero value has no Clients.
type network struct {
	mu     sync.Mutex
	routes map[*distlock.Client]routes
}

func (n *network) add(c *distlock.Client, r routes) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.routes == nil {
		n.routes = make(map[*distlock.Client]routes)
	}
	n.routes[c] = r
}

func (n *network) Partition(_ testing.TB, c *distlock.Client) (heal func()) {
	return n.disturb(c, (*faultproxy.Proxy).Cut)
}

// Delay delays both requests and replies.
func (n *network) Delay(_ testing.TB, c *distlock.Client, d time.Duration) (stop func()) {
	return n.disturb(c, func(p *faultproxy.Proxy) { p.Delay(d) })
}

func (n *network) disturb(c *distlock.Client, fault func(*faultproxy.Proxy)) (heal func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.routes[c]
	for _, p := range r {
		fault(p)
	}
	return func() {
		for _, p := range r {
			p.Heal()
		}
	}
}
