package zkbackend

import (
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/test/outagetest"
)

func TestServersRefuseConnections(t *testing.T) {
	t.Parallel()
	outagetest.Run(t, func(t *testing.T, opts ...distlock.Option) (*distlock.Client, []*faultproxy.Proxy, *distlock.Client) {
		server, root := patient(t), testRoot(t)
		connect := func(addr string, opts ...distlock.Option) *distlock.Client {
			c, err := New([]string{addr}, &Options{Root: root}, opts...)
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		p := server.Proxy(t)
		return connect(p.Addr(), opts...), []*faultproxy.Proxy{p}, connect(server.Addr())
	})
}
