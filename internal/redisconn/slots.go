package redisconn

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/task"
)

// A Cluster is a ClusterClient, or a type that embeds one. A program's own may ignore contexts, so the functions of this
// file call it in a goroutine.
type Cluster interface {
	Options() *redis.ClusterOptions
	MasterForKey(context.Context, string) (*redis.Client, error)
	ForEachMaster(context.Context, func(context.Context, *redis.Client) error) error
	ForEachSlave(context.Context, func(context.Context, *redis.Client) error) error
}

// PrimaryOf returns the primary that has key. It loads the slots only if c has never done so.
func PrimaryOf(ctx context.Context, c Cluster, key string) (*redis.Client, error) {
	return task.Await(ctx, func() (*redis.Client, error) { return c.MasterForKey(ctx, key) })
}

// Primaries reloads the slots, and returns the primaries, ordered by address. If no node answers, they may be
// those that c already knew.
func Primaries(ctx context.Context, c Cluster) ([]*redis.Client, error) {
	return task.Await(ctx, func() ([]*redis.Client, error) { return collect(ctx, c.ForEachMaster) })
}

// Replicas is like Primaries, but returns the replicas.
func Replicas(ctx context.Context, c Cluster) ([]*redis.Client, error) {
	return task.Await(ctx, func() ([]*redis.Client, error) { return collect(ctx, c.ForEachSlave) })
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
