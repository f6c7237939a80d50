package redistest

import (
	"context"
	"errors"
	"net"

	"github.com/redis/go-redis/v9"
)

// A Hook makes a redis.Hook of functions, which call send to pass the request on. Either may be nil.
type Hook struct {
	Command  func(ctx context.Context, cmd redis.Cmder, send func() error) error
	Pipeline func(ctx context.Context, cmds []redis.Cmder, send func() error) error
}

// DialHook implements redis.Hook.
func (Hook) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook implements redis.Hook.
func (h Hook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return wrap(h.Command, next) }

// ProcessPipelineHook implements redis.Hook.
func (h Hook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return wrap(h.Pipeline, next)
}

func wrap[R any](hook func(context.Context, R, func() error) error, next func(context.Context, R) error) func(context.Context, R) error {
	if hook == nil {
		return next
	}
	return func(ctx context.Context, request R) error {
		return hook(ctx, request, func() error { return next(ctx, request) })
	}
}

// BeforeEach returns a hook that calls visit before each command is sent, alone or in a pipeline.
func BeforeEach(visit func(redis.Cmder)) Hook {
	return Hook{
		Command: func(_ context.Context, cmd redis.Cmder, send func() error) error { visit(cmd); return send() },
		Pipeline: func(_ context.Context, cmds []redis.Cmder, send func() error) error {
			for _, cmd := range cmds {
				visit(cmd)
			}
			return send()
		},
	}
}

// HideSocket keeps go-redis from seeing that an idle connection was closed, as TLS does.
func HideSocket(o *redis.Options) {
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return struct{ net.Conn }{conn}, err
	}
}

// Route returns a hook that sends each script to the client for its first key.
func Route(to func(key string) *redis.Client) redis.Hook {
	forward := func(ctx context.Context, cmd redis.Cmder, _ func() error) error {
		key := ""
		if args := cmd.Args(); len(args) > 3 {
			key = args[3].(string)
		}
		return to(key).Process(ctx, cmd)
	}
	return Hook{Command: forward, Pipeline: func(ctx context.Context, cmds []redis.Cmder, _ func() error) (err error) {
		for _, cmd := range cmds {
			err = errors.Join(err, forward(ctx, cmd, nil))
		}
		return err
	}}
}
