package redisconn

import (
	"context"
	"slices"

	"github.com/redis/go-redis/v9"
)

// A hook sees each request of a client. Of a pipeline, it sees the first command, and next sends the others with it.
type hook func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error

func (hook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h hook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error { return h(ctx, cmd, next) }
}

func (h hook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error { // go-redis sends no empty pipeline
		return h(ctx, cmds[0], func(ctx context.Context, first redis.Cmder) error {
			if first == cmds[0] {
				return next(ctx, cmds)
			}
			return next(ctx, slices.Concat([]redis.Cmder{first}, cmds[1:]))
		})
	}
}
