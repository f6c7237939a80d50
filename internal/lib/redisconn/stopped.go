package redisconn

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// SpareStoppedPrimary keeps c from repeating scripts while its server refuses writes. go-redis would send each one
// four times, and the caller could not tell that no copy has had an effect.
func SpareStoppedPrimary(c *redis.Client) {
	if c.Options().MaxRetries > 0 {
		c.AddHook(new(stoppedHook))
	}
}

type stoppedHook struct {
	stopped atomic.Bool // the server has refused the writes of the latest script
}

// send makes a request with once while the server refuses writes, and otherwise with usual. If once finds that
// the server is gone or demoted, the request still gets its retries.
func (h *stoppedHook) send(once, usual func() error) error {
	if h.stopped.Load() {
		err := once()
		h.stopped.Store(WritesStopped(err))
		if err == nil || IsAnswer(err) && !redis.IsReadOnlyError(err) {
			return err
		}
	}
	err := usual()
	if WritesStopped(err) {
		h.stopped.Store(true)
	}
	return err
}

func (h *stoppedHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if cmd.Name() != "evalsha" {
			return next(ctx, cmd)
		}
		return h.send(
			func() error { return next(ctx, sentOnce{cmd}) },
			func() error { return next(ctx, cmd) })
	}
}

// ProcessPipelineHook marks only the first command, which is enough for go-redis.
func (h *stoppedHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if len(cmds) == 0 || cmds[0].Name() != "evalsha" {
			return next(ctx, cmds)
		}
		return h.send(
			func() error { return next(ctx, slices.Concat([]redis.Cmder{sentOnce{cmds[0]}}, cmds[1:])) },
			func() error { return next(ctx, cmds) })
	}
}

func (*stoppedHook) DialHook(next redis.DialHook) redis.DialHook { return next }
