package redisbackend

import (
	"context"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/internal/test/expect"
)

// No sweep arrives here, so each client is the first in its bucket.
func TestOneSweepForAllClients(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), open(t, testbed.Redis(t).Addr(), &Options{Quarantine: time.Hour})
	bucket, sweeps := 0, 0
	nextClient := func() {
		bucket++
		expect.NoError(t, redisnode.Observe(ctx, func(ctx context.Context, calls ...redisconn.Call) []redisconn.Reply {
			if len(calls) == redisnode.Buckets {
				sweeps++
				return nil
			}
			return n.conn.Run(ctx, calls...)
		}, n.layout, bucket, 0))
	}

	n.set(n.layout.Sweep(0), "former 0") // the claim on an earlier primary
	began := time.Now()
	for range 200 {
		nextClient()
	}
	if most := 1 + int(time.Since(began).Seconds()); sweeps == 0 || sweeps > most {
		t.Errorf("%d sweeps, want 1 to %d", sweeps, most)
	}
	wantQuarantine(t, n.lock(request("n")).Acquire)

	eventually(t, "the claim expires", func() bool { return !n.exists(n.layout.Sweep(0)) })
	sweeps = 0
	n.raw.Del(ctx, n.layout.Server(bucket+1))
	if nextClient(); sweeps != 1 {
		t.Error("nobody has repeated the lost sweep")
	}
}
