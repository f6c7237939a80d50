package redisconn

import (
	"context"

	"github.com/redis/go-redis/v9"
)

// leaveSource makes go-redis close a connection whose server refuses writes. It does that after READONLY, but not
// after the NOREPLICAS of an old primary. The script changes nothing.
var leaveSource = ReplicaSource + `return onReplica(KEYS[1]) and {err = 'READONLY this server takes no writes'} or 0`

// Reconnect replaces the idle connections of c whose server refuses writes. Behind a proxy or a DNS name, a new
// connection may reach the new primary. The user must be allowed to write key.
func Reconnect(ctx context.Context, c redis.UniversalClient, key string) {
	stats := c.PoolStats()
	if stats == nil {
		return
	}
	reconnectPool(ctx, stats.IdleConns, key, c.Process)
	if s := stats.PipelineStats; s != nil && s.IdleConns > 0 {
		reconnectPool(ctx, s.IdleConns, key, func(ctx context.Context, cmd redis.Cmder) error {
			_, err := c.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Process(ctx, cmd) })
			return err
		})
	}
}

// reconnectPool opens up to two connections, and keeps the second one wherever it leads. A balancer that sees two
// primaries uses them in turn, so the second follows at once, before other clients can take that turn.
func reconnectPool(ctx context.Context, idle uint32, key string, send redis.ProcessHook) {
	for range idle + 1 {
		err := send(ctx, sentOnce{redis.NewCmd(ctx, "eval", leaveSource, 1, key)})
		if err != nil && !redis.HasErrorPrefix(err, "READONLY") {
			return
		}
	}
	_ = send(ctx, sentOnce{redis.NewCmd(ctx, "ping")}) // only to connect
}
