package redisnode

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
)

// Where each bucket has a record, a sweep looks at all those of a primary. Otherwise each pause would begin with the
// bucket's next lock, which may be days later. That is safe, so a sweep may fail or be left out.
//
// After a failover, each client of a fleet may be the first in its bucket. So a client claims the sweep before it
// sends it. Each primary has its own claim, in its first bucket, so no shard of a Cluster depends on another.

const (
	claimTime     = time.Second // for which a claim keeps others from sweeping; its owner may have died
	sweepPatience = time.Second // of a caller that waits for a sweep; a shard may be silent
)

// claimScript returns 1 if nobody has claimed the sweep for this ID. So a claim from before a promotion does not count.
var claimScript = redisconn.NewScript(`if redis.call('GET', KEYS[1]) == ARGV[1] then return 0 end
redis.call('DEL', KEYS[1]) -- a full server allows this first write, and then the next
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 1`)

var allBuckets = func() (buckets []int) {
	for b := range Buckets {
		buckets = append(buckets, b)
	}
	return buckets
}()

// serverOf returns the client for the primary that has a bucket.
func (g *Guard) serverOf(ctx context.Context, bucket int) redis.UniversalClient {
	if cluster, ok := g.client.(*redis.ClusterClient); ok {
		if primary, err := cluster.MasterForKey(ctx, g.layout.History(bucket)); err == nil {
			return primary
		}
	}
	return g.client
}

// shards returns the buckets of each primary, in order.
func (g *Guard) shards(ctx context.Context) (shards [][]int) {
	if _, ok := g.client.(*redis.ClusterClient); !ok {
		return [][]int{allBuckets}
	}
	index := make(map[redis.UniversalClient]int)
	for b := range Buckets {
		primary := g.serverOf(ctx, b)
		if _, ok := index[primary]; !ok {
			index[primary], shards = len(shards), append(shards, nil)
		}
		shards[index[primary]] = append(shards[index[primary]], b)
	}
	return shards
}

// sweepOnce sweeps the primary on which a bucket has got a new record, unless another client has claimed that.
func (g *Guard) sweepOnce(ctx context.Context, bucket int, record string, args []any) {
	shards := g.shards(ctx)
	buckets := shards[slices.IndexFunc(shards, func(buckets []int) bool { return slices.Contains(buckets, bucket) })]
	id, _, _ := strings.Cut(record, " ")
	if g.claim(ctx, buckets, id) {
		g.sweep(ctx, buckets, args)
	}
}

// claim reports whether this client should sweep the primary that has these buckets.
func (g *Guard) claim(ctx context.Context, buckets []int, id string) bool {
	claim := redisconn.Call{Script: claimScript, Keys: []string{g.layout.Claim(buckets[0])}, Args: []any{id, claimTime.Milliseconds()}}
	won, err := g.run(ctx, claim)[0].Count()
	return err != nil || won > 0
}

// sweepUpgrade returns when all buckets have their first records. A later look could not tell that it is an upgrade.
func (g *Guard) sweepUpgrade(ctx context.Context, buckets []int) {
	last := redisconn.Call{Script: ReadScript, Keys: []string{g.layout.History(buckets[0])}}
	for {
		if done, err := Exists(g.run(ctx, last)[0]); done || err != nil {
			return
		}
		if g.claim(ctx, buckets, string(upgrade)) {
			if args, err := g.lookArgs(ctx, buckets[0], upgrade); err == nil {
				g.sweep(ctx, buckets, args)
			}
			return
		}
		if !task.Sleep(ctx, claimTime/10) {
			return
		}
	}
}

// sweep ends with the first bucket. So a client that finds a record there need not sweep for an upgrade.
func (g *Guard) sweep(ctx context.Context, buckets []int, args []any) {
	var calls []redisconn.Call
	for _, b := range slices.Backward(buckets) {
		calls = append(calls, g.lookCall(b, g.layout.History(b), args))
	}
	if g.run(ctx, calls[0]); len(calls) > 1 { // the first call loads the script, or each would bring its text
		g.run(ctx, calls[1:]...)
	}
}

// inBackground runs f in a goroutine for which Close waits. It waits for f too, but leaves the caller half of its time.
func (g *Guard) inBackground(caller context.Context, f func(context.Context)) {
	patience := sweepPatience
	if end, ok := caller.Deadline(); ok {
		patience = min(patience, time.Until(end)/2)
	}
	select {
	case <-g.start(f):
	case <-caller.Done():
	case <-time.After(patience):
	}
}

// start is inBackground, but returns at once. The channel is closed when f has returned. After Close, f does not run.
func (g *Guard) start(f func(context.Context)) <-chan struct{} {
	ctx, cancel := context.WithTimeout(g.closed, lookTimeout)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closing {
		cancel()
	} else {
		g.sweeps.Go(func() {
			defer cancel()
			f(ctx)
		})
	}
	return ctx.Done()
}
