package etcdbackend

import (
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/outagetest"
)

func TestServersRefuseConnections(t *testing.T) {
	t.Parallel()
	outagetest.Run(t, func(t *testing.T, opts ...distlock.Option) (*distlock.Client, []*faultproxy.Proxy, *distlock.Client) {
		server, prefix := testbed.Etcd(t, 1).Servers()[0], testbed.Name(t)
		open := func(addr string, opts ...distlock.Option) *distlock.Client {
			c, err := New(connect(t, []string{addr}, nil), &Options{Prefix: prefix}, opts...)
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		p := server.Proxy(t)
		return open(p.Addr(), opts...), []*faultproxy.Proxy{p}, open(server.Addr())
	})
}
