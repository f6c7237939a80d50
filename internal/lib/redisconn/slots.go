package redisconn

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// go-redis asks the nodes of a Cluster for the slots one at a time, in random order. A machine that is switched off
// holds it up for longer than a call may take, even long after the failover. So these lookups are hedged: while one
// has no answer, another begins beside it. That gains nothing with go-redis 9.24, where each waits for the first.
const (
	hedgeAfter = 200 * time.Millisecond
	maxLookups = 10
)

// A Cluster is a ClusterClient, or a type that embeds one.
type Cluster interface {
	Options() *redis.ClusterOptions
	MasterForKey(context.Context, string) (*redis.Client, error)
	ForEachMaster(context.Context, func(context.Context, *redis.Client) error) error
	ForEachSlave(context.Context, func(context.Context, *redis.Client) error) error
}

// PrimaryOf returns the primary that has key. It loads the slots only if c has never done so.
func PrimaryOf(ctx context.Context, c Cluster, key string) (*redis.Client, error) {
	return hedge(ctx, c, func(ctx context.Context) (*redis.Client, error) { return c.MasterForKey(ctx, key) })
}

// Primaries reloads the slots, and returns the primaries, ordered by address. If no node answers before all
// have been asked, they may be those that c already knew.
func Primaries(ctx context.Context, c Cluster) ([]*redis.Client, error) {
	return hedge(ctx, c, func(ctx context.Context) ([]*redis.Client, error) { return collect(ctx, c.ForEachMaster) })
}

// Replicas is like Primaries, but returns the replicas.
func Replicas(ctx context.Context, c Cluster) ([]*redis.Client, error) {
	return hedge(ctx, c, func(ctx context.Context) ([]*redis.Client, error) { return collect(ctx, c.ForEachSlave) })
}

// collect returns the nodes that forEach visits, ordered by address.
func collect(ctx context.Context, forEach func(context.Context, func(context.Context, *redis.Client) error) error) (nodes []*redis.Client, err error) {
	var mu sync.Mutex
	err = forEach(ctx, func(_ context.Context, node *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		nodes = append(nodes, node)
		return nil
	})
	slices.SortFunc(nodes, func(a, b *redis.Client) int { return cmp.Compare(a.Options().Addr, b.Options().Addr) })
	return nodes, err
}

// hedge returns the result of the first lookup that succeeds. A lookup that fails has been through all nodes, so no
// further one begins after it.
func hedge[T any](ctx context.Context, c Cluster, lookup func(context.Context) (T, error)) (none T, failure error) {
	if c.Options().ClusterSlots != nil { // go-redis asks no node, but for instance the Sentinels
		return lookup(ctx)
	}
	ctx, cancel := context.WithCancel(context.WithValue(ctx, askedKey{}, new(sync.Map)))
	defer cancel()
	type result struct {
		value T
		err   error
	}
	results := make(chan result, maxLookups)
	run := func() {
		value, err := lookup(ctx)
		results <- result{value, err}
	}
	go run()
	for begun, failed := 1, 0; failed < begun; {
		select {
		case r := <-results:
			if r.err == nil || Permanent(r.err) {
				return r.value, r.err
			}
			if failed++; failure == nil || errors.Is(failure, errAsked) {
				failure = r.err
			}
		case <-time.After(hedgeAfter):
			if failed == 0 && begun < maxLookups {
				begun++
				go run()
			}
		case <-ctx.Done():
			return none, ctx.Err()
		}
	}
	return none, failure
}

// askedKey is the context key for the nodes that the lookups of one hedge have asked. Its sync.Map has an error
// for each address: that of the node, or errAsked.
type askedKey struct{}

var errAsked = errors.New("a node of the Cluster has not yet answered")

// askOnceHook makes the lookups of one hedge pass over a node that one of them has asked. Without it, as with
// a user's client, it is only likely that one of them begins at a node that answers.
func askOnceHook(addr string) hook {
	return func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if _, ok := cmd.(*redis.ClusterSlotsCmd); !ok {
			return next(ctx, cmd)
		}
		asked, hedged := ctx.Value(askedKey{}).(*sync.Map)
		if !hedged {
			return next(ctx, cmd)
		}
		if earlier, ok := asked.LoadOrStore(addr, errAsked); ok {
			return earlier.(error)
		}
		err := next(ctx, cmd)
		asked.Store(addr, cmp.Or(err, errAsked))
		return err
	}
}
