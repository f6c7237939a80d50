package bench

import (
	"context"
	"net"
	"sync"

	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/lib/serverurl"
)

// proxies has a fault proxy for each address that clients have dialed. With Sentinel and Cluster,
// these are not only the hosts of the URL.
type proxies struct {
	mu     sync.Mutex
	byAddr map[string]*faultproxy.Proxy // nil after close
	fault  func(*faultproxy.Proxy)
}

// behindProxies returns a target whose clients reach the servers of t through fault proxies.
func (t *target) behindProxies() (*target, *proxies) {
	all := &proxies{byAddr: map[string]*faultproxy.Proxy{}, fault: func(*faultproxy.Proxy) {}}
	return t.variant(func(u *serverurl.URL) {
		u.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			p, err := all.to(addr)
			if err != nil {
				return nil, err
			}
			return t.url.Dial(ctx, network, p.Addr())
		}
	}), all
}

func (all *proxies) to(addr string) (*faultproxy.Proxy, error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byAddr == nil {
		return nil, net.ErrClosed
	}
	if all.byAddr[addr] == nil {
		p, err := faultproxy.New(addr)
		if err != nil {
			return nil, err
		}
		all.fault(p)
		all.byAddr[addr] = p
	}
	return all.byAddr[addr], nil
}

// set applies a fault to all proxies, including later ones.
func (all *proxies) set(fault func(*faultproxy.Proxy)) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.fault = fault
	for _, p := range all.byAddr {
		fault(p)
	}
}

func (all *proxies) close() {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, p := range all.byAddr {
		_ = p.Close() // the result does not depend on it
	}
	all.byAddr = nil
}
