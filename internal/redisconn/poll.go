package redisconn

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
)

// Reads in the background must not cost a slow server connections. go-redis closes the connection of a request that times
// out, and dials for one that finds none idle. With TLS, the handshakes of a fleet then outlast the stall that caused them.
// So such a read keeps its connection for long (Poll). On the client of a URL, it also waits for an idle one (Courtesy), and
// with TLS the next request waits for that connection (dialLimit). On a program's own client it must not wait, since
// blocking commands may occupy all connections of a healthy server.

const (
	pollTimeout     = 30 * time.Second // outlasts any stall that held locks survive by default
	soleConnTimeout = time.Second      // for the only connection that a client may have, which renewals need
	maxCourtesy     = 5 * time.Second  // the program may block all its connections
)

var errPutOff = errors.New("all connections are waiting for the server")

// A pollCmd is the command of Poll. go-redis does not repeat it.
type pollCmd struct{ sentOnce }

// Poll sends a read that its caller repeats several times a second, one at a time. Its reply must be a string.
func Poll(ctx context.Context, c redis.UniversalClient, args ...any) (text string, err error) {
	timeout := pollTimeout
	if single, ok := c.(timeoutCloner); ok {
		switch o := single.Options(); {
		case poolSize(o) == 1:
			timeout = soleConnTimeout
		case o.ReadTimeout >= 0 && o.WriteTimeout >= 0: // otherwise no later request would clear the connection's deadline
			c = single.WithTimeout(timeout)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	SkipClosed(c, func() error {
		cmd := redis.NewStringCmd(ctx, args...)
		err = c.Process(ctx, pollCmd{sentOnce{cmd}})
		text = cmd.Val()
		return err
	})
	return text, err
}

// A timeoutCloner is a *redis.Client, or a type that embeds one.
type timeoutCloner interface {
	Options() *redis.Options
	WithTimeout(time.Duration) *redis.Client
}

// poolSize returns the number of connections that a client may use at once.
func poolSize(o *redis.Options) int { return min(o.PoolSize, cmp.Or(o.MaxActiveConns, o.PoolSize)) }

// A Courtesy puts off a read in the background while all connections wait for a server that does not answer. The zero value
// is ready to use, by one goroutine at a time.
type Courtesy struct {
	since time.Time // zero unless the read has been put off
	hits  uint32    // of the pool, at the last call of Allows
}

// Allows reports whether c may send the read now. If not, the caller asks again a moment later.
func (y *Courtesy) Allows(c redis.UniversalClient) bool {
	pool := c.PoolStats()
	if pool == nil || pool.TotalConns == 0 || pool.IdleConns > 0 {
		y.since = time.Time{}
		return true
	}
	if y.since.IsZero() { // earlier hits say nothing about the present
		y.since, y.hits = time.Now(), pool.Hits
	}
	moving := pool.Hits > y.hits+pool.TotalConns // a busy pool may never have an idle connection
	y.hits = pool.Hits
	if !moving && time.Since(y.since) <= maxCourtesy {
		return false
	}
	y.since = time.Time{}
	return true
}
