package main

import (
	"context"
	"crypto/rand"
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"

	"example.com/distlock"
	recipes "example.com/distlock/bench/internal/workload"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/redisbackend"
	"example.com/distlock/redlockbackend"
)

// pollInterval is how long redsync and redislock wait between two attempts. With shorter
// intervals, the polls slow down the holder. With longer ones, one goroutine locks again
// and again while the others sleep.
const pollInterval = 10 * time.Millisecond

var redisContestants = []contestant{
	{name: rawName, open: rawRedis},
	{name: "redsync", waits: true, open: openRedsync},
	{name: "redislock", waits: true, open: openRedislock},
	{name: "rueidislock", waits: true, open: openRueidislock},
	{name: distlockName, waits: true, open: openRedis},
	{name: unfairName, waits: true, open: func(addrs []string, w workload) (*client, error) {
		l, c, err := newDistlock(addrs, w)
		return distlockClient(unfair{l}, err, c.Close)
	}},
}

// clusterContestants use a Redis Cluster.
var clusterContestants = []contestant{
	{name: "redislock", waits: true, open: openRedislock},
	{name: "rueidislock", waits: true, open: openRueidislock},
	{name: distlockName, waits: true, open: openRedis},
}

func openRedis(addrs []string, w workload) (*client, error) {
	l, c, err := newDistlock(addrs, w)
	return distlockClient(l, err, c.Close)
}

// newDistlock has the default quarantine, but does not wait for that of a new server. For a Cluster, startCluster has waited.
func newDistlock(addrs []string, w workload) (*distlock.Client, redis.UniversalClient, error) {
	c := newRedis(addrs...)
	if len(addrs) == 1 {
		if err := redistest.EndQuarantine(context.Background(), c, "distlock"); err != nil {
			return nil, c, err
		}
	}
	l, err := redisbackend.New(c, nil, distlockOptions(w)...)
	return l, c, err
}

// startCluster returns when the quarantine of the new servers is over.
func startCluster(ctx context.Context, bed *testbed.Bed) ([]*testbed.Server, error) {
	servers, err := bed.RedisCluster(ctx)
	if err == nil {
		task.Sleep(ctx, quarantine.Default)
	}
	return servers, err
}

// unfair waits for a lock as redsync and redislock do. It shows what the queue costs.
type unfair struct{ *distlock.Client }

func (u unfair) Lock(ctx context.Context, name string, opts ...distlock.LockOption) (*distlock.Lock, error) {
	for {
		lock, err := u.TryLock(ctx, name, opts...)
		if !errors.Is(err, distlock.ErrHeld) {
			return lock, err
		}
		task.Sleep(ctx, pollInterval)
	}
}

// redlockContestants use five servers. The other libraries support only one.
var redlockContestants = []contestant{
	{name: "redsync", waits: true, open: openRedsync},
	{name: distlockName, waits: true, open: openRedlock},
}

func openRedlock(addrs []string, w workload) (*client, error) {
	// With this TTL, redsync waits as long for a node.
	o := &redlockbackend.Options{Prefix: "distlock-redlock", NodeTimeout: 500 * time.Millisecond}
	var nodes []redis.UniversalClient
	var opened closers
	for _, addr := range addrs {
		c := newRedis(addr)
		nodes, opened = append(nodes, c), append(opened, c)
		if err := redistest.EndQuarantine(context.Background(), c, o.Prefix); err != nil {
			return nil, errors.Join(err, opened.Close())
		}
	}
	l, err := redlockbackend.New(nodes, o, distlockOptions(w)...)
	return distlockClient(l, err, opened.Close)
}

// newRedis returns a client with the settings that redisbackend recommends. Several addresses
// are those of a Cluster. The pool has the default size. One connection per goroutine is slower
// for all contestants.
func newRedis(addrs ...string) redis.UniversalClient {
	o := &redis.UniversalOptions{Addrs: addrs, ContextTimeoutEnabled: true, DialTimeout: 2 * time.Second}
	if len(addrs) == 1 {
		return redis.NewClient(o.Simple())
	}
	cluster := o.Cluster()
	cluster.DisableRoutingPolicies = true
	return redis.NewClusterClient(cluster)
}

// rawRedis sends the two commands of the Redis documentation, and nothing else.
func rawRedis(addrs []string, _ workload) (*client, error) {
	c := newRedis(addrs[0])
	return &client{
		mutex: func(name string) (mutex, error) {
			keys, id, n, value := []string{name}, rand.Text(), 0, ""
			return mutex{
				lock: func(ctx context.Context) error {
					n++
					value = id + strconv.Itoa(n)
					return c.SetArgs(ctx, name, value, redis.SetArgs{Mode: "NX", TTL: ttl}).Err()
				},
				unlock: func(ctx context.Context) error {
					return recipes.DeleteIfOwner.Run(ctx, c, keys, value).Err()
				},
			}, nil
		},
		close: c.Close,
	}, nil
}

func openRedislock(addrs []string, _ workload) (*client, error) {
	c := newRedis(addrs...)
	locker := redislock.New(c)
	options := &redislock.Options{RetryStrategy: redislock.LinearBackoff(pollInterval)}
	return &client{
		mutex: func(name string) (mutex, error) {
			var held *redislock.Lock
			return mutex{
				lock: func(ctx context.Context) (err error) {
					held, err = locker.Obtain(ctx, name, ttl, options)
					return err
				},
				unlock: func(ctx context.Context) error { return held.Release(ctx) },
			}, nil
		},
		close: c.Close,
	}, nil
}

// openRedsync also serves Redlock: it uses one pool for each address. It does not set
// WithFailFast, which is much slower if clients share a name.
func openRedsync(addrs []string, _ workload) (*client, error) {
	nodes := make(closers, 0, len(addrs))
	pools := make([]redsyncredis.Pool, 0, len(addrs))
	for _, addr := range addrs {
		r := newRedis(addr)
		nodes, pools = append(nodes, r), append(pools, goredis.NewPool(r))
	}
	c := redsync.New(pools...)
	return &client{
		mutex: func(name string) (mutex, error) {
			m := c.NewMutex(name, redsync.WithExpiry(ttl), redsync.WithTries(math.MaxInt), redsync.WithRetryDelay(pollInterval))
			return mutex{
				lock: m.LockContext,
				unlock: func(ctx context.Context) error {
					_, err := m.UnlockContext(ctx)
					return err
				},
			}, nil
		},
		close: nodes.Close,
	}, nil
}

// openRueidislock uses the settings for one server that its documentation recommends, as
// far as they work. Version 1.0.80 sometimes misses a release and then waits until its
// context ends. This happens in two cases:
//
//   - Goroutines share a name. Without the cache, waiters poll every 20 ms instead.
//   - An attempt takes longer than TryNextAfter. The default is 20 ms.
func openRueidislock(addrs []string, w workload) (*client, error) {
	options := rueidislock.LockerOption{
		ClientOption:   rueidis.ClientOption{InitAddress: addrs},
		KeyValidity:    ttl,
		KeyMajority:    1,
		NoLoopTracking: true,
	}
	if w.contended() {
		options.ClientOption.DisableCache = true
	} else {
		options.TryNextAfter = ttl
	}
	locker, err := rueidislock.NewLocker(options)
	if err != nil {
		return nil, err
	}
	return &client{
		mutex: func(name string) (mutex, error) {
			var release context.CancelFunc
			return mutex{
				lock: func(ctx context.Context) (err error) {
					_, release, err = locker.WithContext(ctx, name)
					return err
				},
				unlock: func(context.Context) error { release(); return nil },
			}, nil
		},
		close: func() error { locker.Close(); return nil },
	}, nil
}
