package redisconn

// These layers can repeat a request to Redis. The list begins with the one that is closest to the server.
//
//  1. go-redis repeats it after a connection error, a timeout, or a reply such as LOADING, up to MaxRetries times.
//     A ClusterClient also follows redirects, and its limit is MaxRedirects. sentOnce and SpareStoppedPrimary, both
//     in this file, turn the retries off for some commands.
//  2. SkipClosed, in this file, repeats it while the pool hands out closed connections.
//  3. Script.Run and RunAll, in script.go, send the text of a script after the reply NOSCRIPT.
//  4. A Merger, in merge.go, repeats a call alone if it has failed as a part of a merged one.
//  5. The Redis backend repeats a direct call in a batch if the reply is late; see
//     redisbackend/internal/conn/direct.go.
//  6. It repeats a request on a Cluster's new primary if the old one has not answered; see
//     redisbackend/internal/conn/cluster.go.
//  7. The core calls the driver again: for an acquire in retry.go of package distlock, for a renewal in
//     core/lease/renew.go, and for a release in core/cleanup/cleanup.go.
//
// Layers 1 to 6 send copies of one call, which Sends counts; see sends.go. A new request that a lock's algorithm makes
// is not in this list. See redisbackend/takeover.go, and split.go and orphan.go in redlockbackend.
//
// Sends looks at its caller, although NoRetry and a loop of our own would seem simpler. But that loop could not tell a
// program's hook that repeats a request from one that only marshals it, so its count could be too low. Nor could it
// obey the settings of a client whose wrapper hides them.

import (
	"context"
	"errors"
	"math"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// sentOnce is a command that go-redis does not repeat, nor a pipeline that contains it.
type sentOnce struct{ redis.Cmder }

func (sentOnce) NoRetry() bool { return true }

// SpareStoppedPrimary keeps c from repeating scripts while its server refuses writes. go-redis would send each one
// four times, and the caller could not tell that no copy has had an effect.
func SpareStoppedPrimary(c *redis.Client) {
	if !hasRetries(c) {
		return
	}
	var stopped atomic.Bool // the server has refused the writes of the latest script
	c.AddHook(hook(func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if cmd.Name() != "evalsha" {
			return next(ctx, cmd)
		}
		if stopped.Load() {
			err := next(ctx, sentOnce{cmd})
			stopped.Store(WritesStopped(err))
			if !goneOrDemoted(err) {
				return err
			}
			// The retries of go-redis may find the next primary.
		}
		err := next(ctx, cmd)
		if WritesStopped(err) {
			stopped.Store(true)
		}
		return err
	}))
}

// goneOrDemoted reports whether err says that the server has not answered, or has become a replica.
func goneOrDemoted(err error) bool {
	if err == nil {
		return false
	}
	return !IsAnswer(err) || redis.IsReadOnlyError(err)
}

// SkipClosed calls request, and repeats it while it fails on connections that were closed in the pool of c. The
// request must bear that, as it bears the retries of go-redis.
//
// go-redis cannot see that a gateway has forgotten an idle connection, nor, with TLS, that the server has closed
// one. Each such connection costs a retry, and a pool can have many more of them than a request has retries. A
// failure removes them from the pool. So the repetitions end when the pool has stopped shrinking. There is one even
// if it is empty, since the last retry may have taken the last closed connection.
func SkipClosed(c redis.Cmdable, request func() error) {
	idleBefore := math.MaxInt
	for {
		err := request()
		wasClosedInPool := Disconnected(err) && !wasNew(err)
		if !wasClosedInPool || !hasRetries(c) {
			return
		}
		pooled, hasPool := c.(interface{ PoolStats() *redis.PoolStats })
		if !hasPool {
			return
		}
		idle := idleConns(pooled.PoolStats())
		if idle >= idleBefore {
			return
		}
		idleBefore = idle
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

// hasRetries reports whether the settings of c allow retries. It is false for a wrapper that hides them.
func hasRetries(c redis.Cmdable) bool {
	switch c := c.(type) {
	case interface{ Options() *redis.Options }:
		return c.Options().MaxRetries > 0
	case interface{ Options() *redis.ClusterOptions }:
		return c.Options().MaxRedirects > 0
	}
	return false
}

// idleConns returns the number of idle connections, including those for pipelines.
func idleConns(s *redis.PoolStats) int {
	if s.PipelineStats == nil {
		return int(s.IdleConns)
	}
	return int(s.IdleConns + s.PipelineStats.IdleConns)
}
