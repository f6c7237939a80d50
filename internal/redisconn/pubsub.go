package redisconn

import (
	"context"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
)

// Receive returns the next message of ps. If none arrives within idle, Receive pings the server and
// waits as long again. If idle is 0, it waits until the deadline of ctx.
//
// Use it instead of the methods of ps, which panic on a short message.
func Receive(ctx context.Context, ps *redis.PubSub, idle time.Duration) (msg any, err error) {
	defer func() {
		if p := recover(); p != nil {
			msg, err = nil, fmt.Errorf("%w to a subscription: %v", ErrUnexpected, p)
		}
	}()
	msg, err = ps.ReceiveTimeout(ctx, idle)
	if TimedOut(err) && idle > 0 {
		if err = ps.Ping(ctx); err == nil {
			return ps.ReceiveTimeout(ctx, idle)
		}
	}
	return msg, err
}

// PublishCommand returns the command that publishes a message. The channels of a Cluster are
// sharded.
func PublishCommand(cluster bool) string {
	if cluster {
		return "SPUBLISH"
	}
	return "PUBLISH"
}
