package redisconn

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
)

// statsOnly is a client of which only the statistics are used.
type statsOnly struct {
	redis.UniversalClient
	stats redis.PoolStats
}

func (c statsOnly) PoolStats() *redis.PoolStats { return &c.stats }

func TestCourtesy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var y Courtesy
		want := func(state string, pool redis.PoolStats, allows bool) {
			t.Helper()
			if y.Allows(statsOnly{stats: pool}) != allows {
				t.Errorf("%s: Allows = %t", state, !allows)
			}
		}
		want("no connection", redis.PoolStats{}, true)
		want("an idle connection", redis.PoolStats{TotalConns: 2, IdleConns: 1}, true)
		want("connections that were busy only before the read was due", redis.PoolStats{TotalConns: 2, Hits: 100}, false)
		want("busy connections", redis.PoolStats{TotalConns: 2, Hits: 103}, true)
		want("connections that hang", redis.PoolStats{TotalConns: 2, Hits: 103}, false)
		time.Sleep(maxCourtesy)
		want("connections that still hang", redis.PoolStats{TotalConns: 2, Hits: 103}, false)
		time.Sleep(time.Millisecond)
		want("connections that stay blocked", redis.PoolStats{TotalConns: 2, Hits: 103}, true)
	})
}
