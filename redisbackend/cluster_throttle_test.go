package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/core/throttle"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

func TestSilentShardHoldsBackOnlyItsOwnCalls(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const healthy, silent = 0, 1
	k := newCluster(t)
	c, err := New(k.client(), &Options{Prefix: "c", NoQuarantine: true}, distlock.WithLogger(slog.New(slog.DiscardHandler)))
	expect.NoError(t, err)
	defer c.Close()
	expect.NoError(t, c.Ping(t.Context()))
	var names [3][]string
	layout := k.open("c").layout
	for i := range 300 {
		name := fmt.Sprint("order/", i)
		_, shard := k.slot(layout.Lock(name))
		names[shard] = append(names[shard], name)
	}
	heldBack := func(name string) bool {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err := c.TryLock(ctx, name)
		return errors.Is(err, throttle.ErrBusy)
	}

	k.do(silent, "CLIENT", "PAUSE", time.Hour.Milliseconds(), "WRITE")
	defer k.do(silent, "CLIENT", "UNPAUSE")
	var stuck, served sync.WaitGroup
	defer stuck.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var count atomic.Int64
	for _, name := range names[silent] {
		stuck.Go(func() {
			for ctx.Err() == nil {
				if heldBack(name) {
					count.Add(1)
				}
			}
		})
	}
	eventually(t, "the Client holds back calls for the silent shard", func() bool { return count.Load() >= 500 })
	for _, name := range names[healthy] {
		served.Go(func() {
			if heldBack(name) {
				t.Errorf("the call for %s on a healthy shard was held back", name)
			}
		})
	}
	served.Wait()
}
