package redisnode

import (
	"context"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/lib/redisconn"
)

// A sweep begins the quarantine in all buckets that need one. Otherwise each would begin with its next lock, which
// may be days later. That is safe, so a sweep may fail or be left out.
//
// After a failover, each client of a fleet may be the first in its bucket. So a client claims the sweep before it
// sends it. Each primary has its own claim, in its first bucket, so no shard of a Cluster depends on another.

// claimTime is how long a claim keeps others from sweeping. It is short, since its owner may have died.
const claimTime = time.Second

var observeScript = redisconn.NewScript(QuarantineSource + lua("observe.lua"))

// Observe shows a primary the record of a bucket. If a quarantine begins there, Observe sweeps. first is
// the first bucket of that primary, so 0 outside a Cluster. For a visitor, it does nothing.
func Observe(ctx context.Context, run redisconn.Runner, l Layout, bucket, first int) error {
	if l.Visitor {
		return nil
	}
	began, err := run(ctx, redisconn.Call{Script: observeScript, Keys: []string{l.Server(bucket)}})[0].Count()
	switch {
	case redisconn.WrongType(err):
		return Conflict(l.Server(bucket))
	case redisconn.Permanent(err):
		return redisconn.Permanentf("Options.Quarantine needs INFO replication in scripts: %w", err)
	case began > 0:
		sweep(ctx, run, l, first)
	}
	return err
}

// A QuarantineStarter sweeps in the background. After a restart, each of many concurrent calls
// may be the first in its bucket, so it runs only one sweep at a time.
type QuarantineStarter struct{ running atomic.Bool }

// Start sweeps in a goroutine from start, unless a sweep is running. first is the first bucket of the primary
// on which a quarantine has begun.
func (b *QuarantineStarter) Start(start func(func()), run redisconn.Runner, l Layout, first int) {
	if b.running.CompareAndSwap(false, true) {
		start(func() {
			defer b.running.Store(false)
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			sweep(ctx, run, l, first)
		})
	}
}

// sweep observes all buckets, unless the server says that another client has claimed that. The claim is a record
// like those of the buckets, so one from before a restart or promotion does not count.
func sweep(ctx context.Context, run redisconn.Runner, l Layout, first int) {
	claim := redisconn.Call{Script: observeScript, Keys: []string{l.Sweep(first)}, Args: []any{claimTime.Milliseconds()}}
	if won, err := run(ctx, claim)[0].Count(); err == nil && won == 0 {
		return
	}
	calls := make([]redisconn.Call, Buckets)
	for b := range calls {
		calls[b] = redisconn.Call{Script: observeScript, Keys: []string{l.Server(b)}}
	}
	run(ctx, calls...)
}
