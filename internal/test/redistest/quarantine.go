package redistest

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/expect"
)

// EndQuarantine lets the present quarantine of a server end at once, by dating its start back. It also works before the
// first use of the prefix. In a Cluster, call it for each primary.
func EndQuarantine(ctx context.Context, c redis.Cmdable, prefix string) error {
	l := redisnode.Layout{Prefix: prefix}
	text, err := c.Info(ctx).Result()
	if err != nil {
		return err
	}
	info, err := redisnode.ParseInfo(text)
	if err != nil {
		return err
	}
	id, runID := info["master_replid"], info["run_id"]
	copies := "0"
	if c.Exists(ctx, l.Copies(0)).Val() == 1 {
		copies = "1"
	}
	cmds, _ := c.Pipelined(ctx, func(p redis.Pipeliner) error {
		for b := range redisnode.Buckets {
			p.Set(ctx, l.History(b), id+" 0 0 "+copies+" started "+runID, 0)
		}
		return nil
	})
	for _, cmd := range cmds {
		if err := cmd.Err(); err != nil && !redis.HasErrorPrefix(err, "MOVED") {
			return err
		}
	}
	return nil
}

// AwaitAge waits until these servers are so old that a new prefix begins without the short pause on loopback. A Client
// would wait for that pause, but a driver does not.
func AwaitAge(t testing.TB, addrs ...string) {
	t.Helper()
	for _, addr := range addrs {
		c := redis.NewClient(&redis.Options{Addr: addr})
		expect.Within(time.Minute, 50*time.Millisecond)(t, "the server is 3 s old", func() bool {
			uptime, _ := strconv.Atoi(c.InfoMap(t.Context(), "server").Item("Server", "uptime_in_seconds"))
			return uptime >= 3
		})
		_ = c.Close()
	}
}
