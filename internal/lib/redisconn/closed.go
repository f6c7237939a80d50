package redisconn

import (
	"errors"
	"math"

	"github.com/redis/go-redis/v9"
)

// SkipClosed calls request, and repeats it while it fails on connections that were closed in the pool of c. The
// request must bear that, as it bears the retries of go-redis.
//
// go-redis cannot see that a gateway has forgotten an idle connection, nor, with TLS, that the server has closed
// one. Each such connection costs a retry, and a pool can have many more of them than a request has retries. A
// failure removes them from the pool. So the repetitions end when the pool has stopped shrinking. There is one even
// if it is empty, since the last retry may have taken the last closed connection.
func SkipClosed(c any, request func() error) {
	for before := math.MaxInt; ; {
		if err := request(); !Disconnected(err) || wasNew(err) {
			return
		}
		idle, retries := idleConnsOf(c)
		if !retries || idle >= before {
			return
		}
		before = idle
	}
}

// A closedAtHello is the error of a new connection that was closed before the reply to HELLO.
type closedAtHello struct{ error }

// Unwrap returns a list, since go-redis would remove a simple wrapper from the error of a handshake.
func (e closedAtHello) Unwrap() []error { return []error{e.error} }

// wasNew reports whether err is known to come from a new connection. The pool then has no closed ones left.
func wasNew(err error) bool {
	_, atHello := errors.AsType[closedAtHello](err)
	return atHello || errors.Is(err, errNoHandshake)
}

// idleConnsOf returns the number of idle connections. It returns false unless c has retries.
func idleConnsOf(c any) (n int, ok bool) {
	switch c := c.(type) {
	case interface{ Options() *redis.Options }:
		ok = c.Options().MaxRetries > 0
	case interface{ Options() *redis.ClusterOptions }:
		ok = c.Options().MaxRedirects > 0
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
