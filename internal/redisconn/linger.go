package redisconn

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

// Linger returns a context with which a request that has a connection of c may still log in, be written and get its
// reply after ctx has ended. go-redis would close the connection at the deadline, and a new one costs a slow server far
// more than a request. Retries and the wait for a connection still end with ctx.
func Linger(ctx context.Context, c redis.UniversalClient) context.Context {
	if c, ok := c.(*redis.Client); ok && c != nil {
		return lingering{ctx, c}
	}
	return ctx
}

type lingering struct {
	context.Context
	c *redis.Client
}

// Deadline is called before each write and read. The connections may be dead, so half the pool is left for renewals.
func (l lingering) Deadline() (time.Time, bool) {
	end, limited := l.Context.Deadline()
	if s, o := l.c.PoolStats(), l.c.Options(); int(s.TotalConns)-int(s.IdleConns) <= poolSize(o)/2 {
		end = end.Add(readTimeout)
	}
	return end, limited
}
