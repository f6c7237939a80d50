//go:build deployments

package deployments

import (
	"errors"
	"flag"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
)

// The tests in this file check the testbed. They are here because they are too slow for make test.

var rounds = flag.Int("rounds", 1, "how often the tests of the testbed repeat their failovers")

func TestTestbedSentinel(t *testing.T) {
	t.Parallel()
	set := testbed.RedisSentinel(t, testbed.RedisMutualTLS(), testbed.RedisPassword("secret"), testbed.RedisUser("app", "pw", "+ping"))
	checkFailovers(t, set, func() *testbed.Server { return set.Primary(t) }, func(*testbed.Server) { set.Failover(t) })

	anonymous := set.Servers()[0].TLSConfig()
	anonymous.Certificates = nil
	c := redis.NewClient(&redis.Options{Addr: set.Servers()[0].Addr(), Password: "secret", TLSConfig: anonymous})
	defer c.Close()
	if c.Ping(t.Context()).Err() == nil {
		t.Error("the server accepts a client without a certificate")
	}
}

func TestTestbedCluster(t *testing.T) {
	t.Parallel()
	set := testbed.RedisCluster(t, 1, testbed.RedisTLS(), testbed.RedisPassword("secret"), testbed.RedisUser("app", "pw", "+ping"))
	checkFailovers(t, set, func() *testbed.Server { return set.Primary(t, "{a}") }, func(old *testbed.Server) { set.Failover(t, old) })
}

// A primary that is cut off is replaced, but keeps its clients and its replicas' connections.
func TestTestbedZones(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) replicated{
		"sentinel": func(t *testing.T) replicated { return testbed.RedisSentinel(t, testbed.Zones()) },
		"cluster":  func(t *testing.T) replicated { return testbed.RedisCluster(t, 1, testbed.Zones()) },
	} {
		t.Run(name, func(t *testing.T) {
			set := start(t)
			old := set.Servers()[0]
			must(t, admin(t, old).Set(t.Context(), "{b}", "a key of the first shard", 0).Err())
			set.WaitReplicated(t)
			heal := set.Cut(t, old)
			set.WaitPromotion(t, old)
			info, err := admin(t, old).Info(t.Context(), "replication").Result()
			if err != nil || !strings.Contains(info, "role:master") || !strings.Contains(info, "state=online") {
				t.Errorf("the old primary reports %q, %v; want a primary with replicas", info, err)
			}
			heal()
			set.Heal(t)
			waitDemoted(t, old)
		})
	}
}

// replicated is what testbed.SentinelSet and testbed.ShardSet have in common.
type replicated interface {
	Servers() []*testbed.Server
	WaitReplicated(testing.TB)
	WaitPromotion(testing.TB, *testbed.Server) *testbed.Server
	Cut(testing.TB, ...*testbed.Server) (heal func())
	Heal(testing.TB)
}

func checkFailovers(t *testing.T, set replicated, primary func() *testbed.Server, planned func(old *testbed.Server)) {
	ctx := t.Context()
	for round := range *rounds {
		for _, kill := range []bool{true, false} {
			began := time.Now()
			old := primary()
			must(t, admin(t, old).Set(ctx, "{a}kept", round, 0).Err())
			set.WaitReplicated(t)
			if kill {
				old.StopReplication(t)
				must(t, admin(t, old).Set(ctx, "{a}lost", round, 0).Err())
				old.Kill(t)
			} else {
				planned(old)
			}
			promoted := set.WaitPromotion(t, old)
			took := time.Since(began)
			set.Heal(t)
			t.Logf("kill=%t: promoted after %v, healed after %v", kill, took, time.Since(began))
			if now := primary(); now != promoted || now == old {
				t.Fatalf("the primary is %s after a failover from %s to %s", now.Addr(), old.Addr(), promoted.Addr())
			}
			c := admin(t, promoted)
			if n, err := c.GetDel(ctx, "{a}kept").Int(); err != nil || n != round {
				t.Errorf("the replicated write is %d, %v; want %d", n, err, round)
			}
			if err := c.Get(ctx, "{a}lost").Err(); !errors.Is(err, redis.Nil) {
				t.Errorf("reading the write after StopReplication: %v; want no value", err)
			}
		}
	}
	for _, s := range set.Servers() {
		if users := admin(t, s).ACLList(ctx).Val(); !strings.Contains(strings.Join(users, "\n"), "user app on") {
			t.Errorf("%s has only the users %q", s.Addr(), users)
		}
	}
}
