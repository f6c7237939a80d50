package redisbackend

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/outagetest"
)

func TestServersRefuseConnections(t *testing.T) {
	t.Parallel()
	outagetest.Run(t, func(t *testing.T, opts ...distlock.Option) (*distlock.Client, []*faultproxy.Proxy, *distlock.Client) {
		server, prefix := testbed.Redis(t), testbed.Name(t)
		connect := func(addr string, opts ...distlock.Option) *distlock.Client {
			client := redis.NewClient(&redis.Options{Addr: addr})
			t.Cleanup(func() { client.Close() })
			c, err := New(client, &Options{Prefix: prefix}, opts...)
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		p := server.Proxy(t)
		return connect(p.Addr(), opts...), []*faultproxy.Proxy{p}, connect(server.Addr())
	})
}
