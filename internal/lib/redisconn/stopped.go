package redisconn

import (
	"context"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// SpareStoppedPrimary keeps c from repeating scripts while its server refuses writes. go-redis would send each one
// four times, and the caller could not tell that no copy has had an effect.
func SpareStoppedPrimary(c *redis.Client) {
	if c.Options().MaxRetries <= 0 {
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
			if err == nil || IsAnswer(err) && !redis.IsReadOnlyError(err) { // a server that is gone or demoted gets the retries
				return err
			}
		}
		err := next(ctx, cmd)
		if WritesStopped(err) {
			stopped.Store(true)
		}
		return err
	}))
}
