package redisconn

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/redis/go-redis/v9"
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
	return await(ctx, func() (*redis.Client, error) { return c.MasterForKey(ctx, key) })
}

// Primaries reloads the slots, and returns the primaries, ordered by address. If no node answers, they may be
// those that c already knew.
func Primaries(ctx context.Context, c Cluster) ([]*redis.Client, error) {
	return await(ctx, func() ([]*redis.Client, error) { return collect(ctx, c.ForEachMaster) })
}

// Replicas is like Primaries, but returns the replicas.
func Replicas(ctx context.Context, c Cluster) ([]*redis.Client, error) {
	return await(ctx, func() ([]*redis.Client, error) { return collect(ctx, c.ForEachSlave) })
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

// await returns the result of lookup, or the error of ctx if that ends first. A program's own client may ignore ctx.
func await[T any](ctx context.Context, lookup func() (T, error)) (none T, _ error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := lookup()
		done <- result{value, err}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}
