package redlockbackend

import (
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

func TestRenewalPassesDeadConnections(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	nodes := testbed.RedisNodes(t, 3, testbed.Own())
	redistest.RenewalPassesDeadConnections(t, "redlock://"+strings.Join(testbed.Addrs(nodes), ","))
}

func TestCallPassesResetConnections(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url := "redlock://" + strings.Join(testbed.Addrs(testbed.RedisNodes(t, 3, testbed.Own())), ",")
	redistest.CallPassesResetConnections(t, url, func(u *serverurl.URL) (_ driver.Driver, nodes []*redis.Client) {
		b, err := backendFor(u)
		expect.NoError(t, err)
		for _, c := range b.owned {
			nodes = append(nodes, c.(*redis.Client))
		}
		return b, nodes
	})
}
