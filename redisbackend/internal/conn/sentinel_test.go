package conn

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/task"
)

func TestDiscoveryOnlyWithoutReply(t *testing.T) {
	for name, test := range map[string]struct {
		took time.Duration
		err  error
		want int32
	}{
		"reply":       {},
		"error reply": {err: redis.Nil},
		"late reply":  {took: 2 * discoverAfter, want: 1},
		"given up":    {err: context.Canceled, want: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			var asked atomic.Int32
			d := newDiscovery(t.Context(), 0, func(ctx context.Context) error {
				asked.Add(1)
				time.Sleep(2 * sentinelTimeout) // as if go-redis were choosing a Sentinel
				return ctx.Err()
			})
			for range 10 {
				done := d.watch()
				time.AfterFunc(test.took, func() { done(test.err) })
			}
			time.Sleep(time.Minute)
			if got := asked.Load(); got != test.want {
				t.Errorf("%s: the Sentinels were asked %d times, want %d", name, got, test.want)
			}
		})
	}
}

// After an outage, go-redis must listen to a Sentinel again, even if it needs no new connection.
func TestDiscoveryOutlastsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		over, chosen := time.Now().Add(time.Minute), false
		d := newDiscovery(t.Context(), 3*choiceTimeout, func(ctx context.Context) error {
			if chosen = time.Now().After(over) && task.Sleep(ctx, 2*choiceTimeout); !chosen { // a distant one
				<-ctx.Done()
			}
			return ctx.Err()
		})
		if <-d.start(); !chosen {
			t.Error("the discovery has ended without a Sentinel")
		}
	})
}

// The first try hangs, as in a TLS handshake with a frozen primary.
func TestDiscoveryOutlastsAHangingDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int32
		d := newDiscovery(t.Context(), 0, func(context.Context) error {
			if asked.Add(1) == 1 {
				<-t.Context().Done()
			}
			return nil
		})
		d.start()
		time.Sleep(time.Minute)
		if <-d.start(); asked.Load() != 3 {
			t.Errorf("the Sentinels were asked %d times, want twice by the first discovery and once by the second", asked.Load())
		}
	})
}
