package target

import (
	"context"
	"net"
	"strings"
	"sync"

	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/serverurl"
)

// Proxies has a fault proxy for each address that clients have dialed. With Sentinel and Cluster,
// these are not only the hosts of the URL.
type Proxies struct {
	mu     sync.Mutex
	byAddr map[string]*faultproxy.Proxy // nil after close
	fault  func(*faultproxy.Proxy)
}

// BehindProxies returns a target whose clients reach the servers of t through fault proxies.
func (t *Target) BehindProxies() (*Target, *Proxies) {
	all := &Proxies{byAddr: map[string]*faultproxy.Proxy{}, fault: func(*faultproxy.Proxy) {}}
	return t.Variant(func(u *serverurl.URL) {
		u.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if network != "unix" && !strings.HasPrefix(network, "tcp") { // a proxy forwards only streams
				return t.URL.Dial(ctx, network, addr)
			}
			p, err := all.to(addr)
			if err != nil {
				return nil, err
			}
			return t.URL.Dial(ctx, "tcp", p.Addr())
		}
	}), all
}

func (all *Proxies) to(addr string) (*faultproxy.Proxy, error) {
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

// Set applies a fault to all proxies, including later ones.
func (all *Proxies) Set(fault func(*faultproxy.Proxy)) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.fault = fault
	for _, p := range all.byAddr {
		fault(p)
	}
}

// MaxRequestBytes returns how many bytes the busiest proxy has forwarded to its server.
func (all *Proxies) MaxRequestBytes() (n int64) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, p := range all.byAddr {
		n = max(n, p.Stats().RequestBytes)
	}
	return n
}

// Close closes all proxies. Later dials fail.
func (all *Proxies) Close() {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, p := range all.byAddr {
		_ = p.Close() // the result does not depend on it
	}
	all.byAddr = nil
}
