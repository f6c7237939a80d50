package redlockbackend

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
)

// A node that was down at the start is checked before its first request. That takes several round trips,
// for which no single request may have time.
func TestCheckOfNodeOutlastsItsCaller(t *testing.T) {
	t.Parallel()
	const roundTrip = 40 * time.Millisecond
	servers := testbed.RedisNodes(t, 3)
	through, p := addrs(servers), servers[0].Proxy(t)
	through[0] = p.Addr()
	p.Delay(roundTrip / 2)
	d := open(t, servers, through, nil, func(o *redis.Options) { o.ContextTimeoutEnabled = true }).redlockDriver
	eventually(t, "the node has passed the check", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), roundTrip*3/2)
		defer cancel()
		return d.check(ctx, d.nodes[0]) == nil
	})
	if n := p.Stats().Conns; n > 4 {
		t.Errorf("the check has opened %d connections", n)
	}
}
