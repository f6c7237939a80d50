//go:build deployments

package deployments

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/redisbackend"
)

func openRedis(t *testing.T, server redis.UniversalClient, o *redisbackend.Options) *distlock.Client {
	t.Cleanup(func() { _ = server.Close() })
	c, err := redisbackend.New(server, o)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Each program has its own words for a refusal, and its own INFO.
func TestPrograms(t *testing.T) {
	for name, p := range map[string]program{"installed": installedRedis, "redis-8": redis8, "valkey": valkey} {
		t.Run(name+"/disabled-command", func(t *testing.T) {
			s := testbed.Redis(t, testbed.Own(), testbed.RedisProgram(p.path(t)), testbed.RedisArgs("--rename-command", "TIME", ""))
			_, err := openRedis(t, redis.NewClient(&redis.Options{Addr: s.Addr()}), nil).Lock(t.Context(), "n", distlock.WithWait(patience))
			if err == nil || errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "TIME") || strings.Contains(err.Error(), "ACL") {
				t.Errorf("Lock: %v; want a permanent error that names TIME, without advice on ACLs", err)
			}
		})
		t.Run(name+"/quarantine", func(t *testing.T) {
			s := testbed.Redis(t, testbed.Own(), testbed.RedisProgram(p.path(t)))
			c := openRedis(t, redis.NewClient(&redis.Options{Addr: s.Addr()}), &redisbackend.Options{Quarantine: patience})
			endQuarantine(t, "distlock", s)
			_, err := timeLock(t.Context(), c, "n")
			must(t, err)
			s.Restart(t, true)
			_, err = c.TryLock(t.Context(), "n")
			checkPaused(t, err)
		})
	}
}

// While the slot moves, go-redis sends ASKING. With ReadOnly, it also sends READONLY.
func TestSlotMoveWithDocumentedRules(t *testing.T) {
	set := testbed.RedisCluster(t, 0, testbed.RedisUser(appUser.name, appUser.password, redistest.DocumentedRules(t, "cluster")...))
	c := openRedis(t, redis.NewClusterClient(&redis.ClusterOptions{
		Addrs: set.Addrs(), Username: appUser.name, Password: appUser.password, ReadOnly: true, ClientName: "app",
	}), nil)
	endQuarantine(t, "distlock", set.Servers()...)
	ctx, key := t.Context(), redisnode.Layout{Prefix: "distlock"}.Lock("n")
	held, err := c.Lock(ctx, "n", distlock.WithWait(patience))
	must(t, err)
	defer held.Unlock()

	source, target := set.Primary(t, key), set.Servers()[0]
	if target == source {
		target = set.Servers()[1]
	}
	from, to := admin(t, source), admin(t, target)
	slot := from.ClusterKeySlot(ctx, key).Val()
	must(t, to.Do(ctx, "CLUSTER", "SETSLOT", slot, "IMPORTING", from.ClusterMyID(ctx).Val()).Err())
	must(t, from.Do(ctx, "CLUSTER", "SETSLOT", slot, "MIGRATING", to.ClusterMyID(ctx).Val()).Err())
	host, port, err := net.SplitHostPort(target.Addr())
	must(t, err)
	for _, key := range from.ClusterGetKeysInSlot(ctx, int(slot), 100).Val() {
		must(t, from.Migrate(ctx, host, port, key, 0, patience).Err())
	}
	if err := held.Renew(ctx); err != nil {
		t.Errorf("renewal while the slot moves: %v", err)
	}
	for _, node := range []*redis.Client{to, from} {
		must(t, node.Do(ctx, "CLUSTER", "SETSLOT", slot, "NODE", to.ClusterMyID(ctx).Val()).Err())
	}
	must(t, held.Unlock())
}
