package redisbackend

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// A client such as a cron job makes one call, and is gone. Buckets whose quarantine it has not begun
// would refuse later jobs, one after another. To the quarantine, a record with another ID is a failover.
func TestShortLivedClientBeginsWholeQuarantine(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	k := newCluster(t)
	ctx, admin, layout := t.Context(), k.client(), redisnode.Layout{Prefix: "c"}
	const former = "former 0 0 0 started former"
	shardOf := func(key string) *redis.Client {
		shard, err := admin.MasterForKey(ctx, key)
		expect.NoError(t, err)
		return shard
	}
	nameOff := func(shard *redis.Client) (name string) {
		for name = "x"; shardOf(layout.Lock(name)) == shard; {
			name += "x"
		}
		return name
	}
	// replace ends the quarantine, except in the buckets that have a new server.
	replace := func(replaced func(bucket int) bool) {
		ids := make(map[*redis.Client]string)
		_, err := admin.Pipelined(ctx, func(p redis.Pipeliner) (err error) {
			for bucket := 0; bucket < redisnode.Buckets && err == nil; bucket++ {
				shard := shardOf(layout.History(bucket))
				if ids[shard] == "" {
					ids[shard], err = redisnode.ReplicationID(ctx, shard, layout)
				}
				if p.Set(ctx, layout.History(bucket), ids[shard]+" 0 0 0 started -", 0); replaced(bucket) {
					p.Set(ctx, layout.History(bucket), former, 0)
				}
				p.Del(ctx, layout.Claim(bucket))
			}
			return err
		})
		expect.NoError(t, err)
	}
	begunEverywhere := func() bool {
		cmds, err := admin.Pipelined(ctx, func(p redis.Pipeliner) error {
			for bucket := range redisnode.Buckets {
				p.Get(ctx, layout.History(bucket))
			}
			return nil
		})
		expect.NoError(t, err)
		for _, cmd := range cmds {
			if strings.HasSuffix(cmd.String(), former) {
				return false
			}
		}
		return true
	}
	// job makes one attempt, and ends with or without Close.
	job := func(name string, closes bool) error {
		c := k.client()
		defer c.Close()
		b, err := newBackend(c, &Options{Prefix: layout.Prefix, Quarantine: time.Hour})
		expect.NoError(t, err)
		b.OnWarning(func(error) {})
		expect.NoError(t, b.Check(ctx))
		l := b.NewLock(request(name))
		if _, err = l.Acquire(ctx); err == nil {
			expect.NoError(t, l.Release(ctx))
		}
		if !closes {
			_ = c.Close()
		}
		expect.NoError(t, b.Close(context.Background()))
		return err
	}

	// A job waits only for a second, which a busy machine can exceed. So each part may take several tries.
	name := nameOff(shardOf(layout.Version()))
	failed := shardOf(layout.Lock(name))
	eventually(t, "a job on a healthy shard begins the quarantine of another", func() bool {
		replace(func(bucket int) bool { return shardOf(layout.History(bucket)) == failed })
		expect.NoError(t, job(nameOff(failed), true))
		return begunEverywhere()
	})
	eventually(t, "a job that is refused in a moved slot begins the quarantine of the others", func() bool {
		replace(func(bucket int) bool {
			return bucket == redisnode.Bucket(name) || bucket >= redisnode.Buckets/2 && shardOf(layout.History(bucket)) == failed
		})
		if _, ok := errors.AsType[*quarantine.Error](job(name, false)); !ok {
			t.Fatal("the server may have lost locks, but is not in quarantine")
		}
		return begunEverywhere()
	})
}
