package redlockbackend

import (
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/outagetest"
)

func TestServersRefuseConnections(t *testing.T) {
	t.Parallel()
	outagetest.Run(t, func(t *testing.T, opts ...distlock.Option) (*distlock.Client, []*faultproxy.Proxy, *distlock.Client) {
		servers, prefix := testbed.RedisNodes(t, 3), testbed.Name(t)
		connect := func(addrs []string, opts ...distlock.Option) *distlock.Client {
			clients := newClients(addrs)
			t.Cleanup(func() { closeAll(clients) })
			c, err := New(clients, &Options{Prefix: prefix, NodeTimeout: patientTimeout}, opts...)
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		proxies, through := backendtest.Proxies(t, servers)
		return connect(through, opts...), proxies, connect(addrs(servers))
	})
}
