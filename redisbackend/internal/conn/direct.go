package conn

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/redisconn"
)

// A direct call does not watch its caller's context. These limits end it instead.
const (
	patience = 250 * time.Millisecond // for a reply
	maxPause = 20 * time.Millisecond  // for all that go-redis can cancel: its pool, a dial, the pause before a retry
)

// direct makes the call of a lone caller in its own goroutine. A batcher uses other goroutines, since
// go-redis does not return when a context is canceled. But switching to another goroutine and back
// would take a quarter of a lone caller's time.
type direct struct {
	callers atomic.Int32 // in Conn.Send; only one that has found no other may call send
	quick   atomic.Bool  // the latest batched call was much faster than patience

	// Calls that follow each other closely have one context. One for each would take more than a third
	// of their allocations.
	limits context.Context
	began  time.Time
}

// send makes a call. If it cannot, or gets no reply in time, it returns false, and a batcher must
// make the call.
func (d *direct) send(ctx context.Context, client redis.UniversalClient, call *Call) (r redisconn.Reply, ok bool) {
	single, ok := client.(*redis.Client)
	if !ok || !respectsDeadlines(single.Options()) || !d.quick.Load() || ctx.Err() != nil {
		return r, false
	}
	now := time.Now()
	if end, limited := ctx.Deadline(); limited && end.Sub(now) < patience {
		return r, false
	}
	if now.Sub(d.began) > maxPause/2 {
		limits, cancel := context.WithDeadline(context.Background(), now.Add(patience))
		time.AfterFunc(maxPause, cancel)
		d.limits, d.began = limits, now
	}
	r = call.Script.Run(withValues{d.limits, ctx}, client, call.Keys, call.Args...)
	if redisconn.TimedOut(r.Err) || errors.Is(r.Err, context.Canceled) {
		d.quick.Store(false)
		return r, false
	}
	return r, true
}

// withValues is a context with the values of another, for the hooks that trace commands.
type withValues struct {
	context.Context
	values context.Context
}

func (c withValues) Value(key any) any { return c.values.Value(key) }

// respectsDeadlines reports whether requests end at the deadline of their context. Negative
// timeouts disable all deadlines, and two ways to get credentials have no context.
func respectsDeadlines(o *redis.Options) bool {
	return o.ContextTimeoutEnabled && o.ReadTimeout >= 0 && o.WriteTimeout >= 0 &&
		o.CredentialsProvider == nil && o.StreamingCredentialsProvider == nil
}
