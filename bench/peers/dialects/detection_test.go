package dialects

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/redisbackend"
)

// Only the server's reply may decide that it is not miniredis, since it is then refused for good.
func TestMiniredisIsRecognizedAfterALostReply(t *testing.T) {
	client := redis.NewClient(&redis.Options{Addr: startMinis(t, 1).addrs()[0]})
	defer client.Close()
	var lost atomic.Bool
	client.AddHook(redistest.Hook{Command: func(_ context.Context, cmd redis.Cmder, next func() error) error {
		args := cmd.Args()
		if cmd.Name() == "info" && args[len(args)-1] == "replication" && lost.CompareAndSwap(false, true) {
			return context.DeadlineExceeded
		}
		return next()
	}})
	c, err := redisbackend.New(client, nil)
	must(t, err)
	defer c.Close()
	lock, err := c.Lock(t.Context(), "n")
	must(t, err)
	must(t, lock.Unlock())
	if !lost.Load() {
		t.Error("no reply was lost")
	}
}
