package redistest

import (
	"context"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/redisnode"
)

// EndQuarantine lets the present quarantine of a server end at once, by dating its start back.
func EndQuarantine(ctx context.Context, c redis.Cmdable, prefix string) error {
	l := redisnode.Layout{Prefix: prefix}
	history, err := redisnode.ReplicationID(ctx, c, l)
	if err != nil {
		return err
	}
	_, err = c.Pipelined(ctx, func(p redis.Pipeliner) error {
		for b := range redisnode.Buckets {
			p.Set(ctx, l.Server(b), history+" 0", 0)
		}
		return nil
	})
	return err
}
