//go:build deployments

package deployments

import (
	"maps"
	"slices"
	"testing"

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

func (r routes) proxies() []*faultproxy.Proxy { return slices.Collect(maps.Values(r)) }
