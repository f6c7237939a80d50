package redisbackend

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/redisconn"
)

const (
	fewCallers = 2                      // with more callers, shared requests are faster
	patience   = 250 * time.Millisecond // how long callDirectly waits, even if ctx is canceled meanwhile
)

// callDirectly makes a call in the goroutine of the caller. sharedCalls uses other goroutines,
// since go-redis does not return when a context is canceled. But if there are few callers,
// switching to another goroutine and back takes a quarter of the time for a lock.
//
// If there is no reply, callDirectly returns false, and the call must be repeated.
func (d *redisDriver) callDirectly(ctx context.Context, c redisconn.Call) (r redisconn.Reply, ok bool) {
	once, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	r = c.Script.Run(once, d.c, c.Keys, c.Args...)
	if r.Err == nil {
		return r, true
	}
	r.Err = d.failure(r.Err)
	if e, _ := errors.AsType[net.Error](r.Err); e == nil || !e.Timeout() || ctx.Err() != nil {
		return r, true
	}
	d.took.Store(int64(patience))
	return r, false
}

// canCallDirectly reports whether callDirectly can be used: go-redis must respect its
// deadline, and the last shared call must have been much faster.
func (d *redisDriver) canCallDirectly(via *sharedCalls) bool {
	c, ok := d.c.(*redis.Client)
	took := time.Duration(d.took.Load())
	return ok && respectsDeadlines(c.Options()) && took > 0 && took < patience/10 &&
		(d.opt.ReplicaAck.N == 0 || via == d.releases)
}

// respectsDeadlines reports whether requests end at the deadline of their context. Negative
// timeouts disable all deadlines, and two ways to get credentials have no context.
func respectsDeadlines(o *redis.Options) bool {
	return o.ContextTimeoutEnabled && o.ReadTimeout >= 0 && o.WriteTimeout >= 0 &&
		o.CredentialsProvider == nil && o.StreamingCredentialsProvider == nil
}
