package redisbackend

import (
	"context"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
)

func TestOnlyPrimaryAnswers(t *testing.T) {
	t.Parallel()
	server := testbed.Redis(t, testbed.Own())
	n := open(t, server.Addr(), nil, noRetries)
	n.acquire(sharerOf(2))
	n.acquire(sharerOf(2))
	redistest.OnlyPrimaryAnswers(t, n.backend, n.raw)
	_, err := n.lock(sharerOf(2)).Acquire(t.Context())
	wantTransient(t, err)
}

// Behind a proxy, each request can reach another server. So each one needs its own proof, even if it is the second
// of a call. This server is an old primary that has come back empty.
func TestEachRequestNeedsWritablePrimary(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), open(t, testbed.Redis(t, testbed.Own()).Addr(), nil, noRetries)
	expect.NoError(t, n.raw.ConfigSet(ctx, "min-replicas-to-write", "1").Err())

	for _, r := range []*lock{n.lock(request("n")), n.lock(sharerOf(2))} {
		wantTransient(t, r.Renew(ctx))
		wantTransient(t, r.Release(ctx))
		_, err := r.Poll(ctx)
		wantTransient(t, err)
	}
	t.Run("sharers", func(t *testing.T) {
		_, errs := n.holders(ctx, []string{"n"}, []redisnode.Value{{Owner: sharerOf(2).Owner}})
		wantTransient(t, errs[0])
	})
	t.Run("page of a list", func(t *testing.T) {
		_, err := redisnode.Values(n.conn.Run(ctx, n.layout.Marks("").Reads(n.guard, []string{"n"})...))
		wantTransient(t, err)
	})
	t.Run("list of a ClusterClient", func(t *testing.T) {
		_, _, err := (&cluster{t: t}).openWith(oneShard(t, n.String()), n.opt.Prefix).Locks("")(ctx)
		wantTransient(t, err)
	})
}

// oneShard returns a ClusterClient for a single server.
func oneShard(t *testing.T, addr string) *redis.ClusterClient {
	c := redis.NewClusterClient(&redis.ClusterOptions{
		ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
			return []redis.ClusterSlot{{End: slots - 1, Nodes: []redis.ClusterNode{{Addr: addr}}}}, nil
		},
	})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Redis looks at its disk before it counts its replicas. So MISCONF may hide NOREPLICAS.
func TestPrimaryWithFailedDiskGivesNoAnswers(t *testing.T) {
	t.Parallel()
	server := testbed.Redis(t, testbed.Own(), testbed.RedisArgs("--dbfilename", strings.Repeat("too long", 40)))
	ctx, n := t.Context(), open(t, server.Addr(), nil, noRetries)
	n.acquire(request("job"))
	expect.NoError(t, n.raw.ConfigSet(ctx, "save", "3600 1").Err())
	expect.NoError(t, n.raw.BgSave(ctx).Err())
	eventually(t, "the server refuses writes", func() bool { return redis.HasErrorPrefix(n.raw.Del(ctx, "x").Err(), "MISCONF") })
	expect.NoError(t, n.raw.ConfigSet(ctx, "min-replicas-to-write", "1").Err())
	redistest.NoAnswers(t, n.backend, "MISCONF")
	expect.NoError(t, n.Ping(ctx))
}
