package redisconn

import (
	"errors"
	"math"

	"github.com/redis/go-redis/v9"
)

// SkipClosed calls request, and repeats it while it fails on connections that were closed in the pool of c. The
// request must bear that, as it bears the retries of go-redis.
//
// With TLS, go-redis cannot see that the server has closed an idle connection. Each such connection costs a
// retry, and a pool can have many more of them than a request has retries. A failure removes them from the
// pool. So the repetitions end when the pool has stopped shrinking. There is one even if it is empty, since the last
// retry may have taken the last closed connection.
func SkipClosed(c any, request func() error) {
	for before := math.MaxInt; ; {
		if err := request(); !Disconnected(err) || errors.Is(err, errNoHandshake) { // that connection was new
			return
		}
		idle, hidden := idleTLSConns(c)
		if !hidden || idle >= before {
			return
		}
		before = idle
	}
}

// idleTLSConns returns the number of idle connections. It returns false unless c has both TLS and retries.
func idleTLSConns(c any) (n int, ok bool) {
	switch c := c.(type) {
	case interface{ Options() *redis.Options }:
		ok = c.Options().TLSConfig != nil && c.Options().MaxRetries > 0
	case interface{ Options() *redis.ClusterOptions }:
		ok = c.Options().TLSConfig != nil && c.Options().MaxRedirects > 0
	}
	pooled, hasPool := c.(interface{ PoolStats() *redis.PoolStats })
	if !ok || !hasPool {
		return 0, false
	}
	return idleConns(pooled.PoolStats()), true
}

func idleConns(s *redis.PoolStats) int {
	if s.PipelineStats == nil {
		return int(s.IdleConns)
	}
	return int(s.IdleConns + s.PipelineStats.IdleConns)
}
