//go:build deployments

package deployments

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/conformance"
	"example.com/distlock/internal/harness/testbed"
)

// clusterDeployment is redisbackend on a Cluster of three primaries with one replica each.
type clusterDeployment struct {
	redisDeployment
	set *testbed.ShardSet
}

func cluster(setup redisSetup) func(*testing.T, ...testbed.Option) deployment {
	return func(t *testing.T, opts ...testbed.Option) deployment {
		set := testbed.RedisCluster(t, 1, setup.serverOptions(t, opts)...)
		d := setup.deploy(set.Servers(), func(o *redis.UniversalOptions) redis.UniversalClient {
			o.Addrs = set.Addrs()
			return redis.NewClusterClient(o.Cluster())
		})
		d.address.scheme, d.address.hosts = "redis+cluster", set.Addrs()
		endQuarantine(t, d.prefix, d.servers...)
		return clusterDeployment{d, set}
	}
}

func (d clusterDeployment) harness(t *testing.T) conformance.Harness {
	return d.newHarness(t, func(t testing.TB, key string) []*testbed.Server { return []*testbed.Server{d.set.Primary(t, key)} })
}

func (d clusterDeployment) waitReplicated(t testing.TB, _ string) { d.set.WaitReplicated(t) }

func (d clusterDeployment) heal(t testing.TB) { d.set.Heal(t) }

func (d clusterDeployment) failovers() []failover {
	return []failover{
		{name: "planned", limits: redisLimits, begin: func(t testing.TB, name string) progress {
			old := d.set.Primary(t, d.key("", name))
			d.set.Failover(t, old)
			return progress{complete: func() { waitDemoted(t, old) }}
		}},
		{name: "kill", limits: redisLimits, begin: func(t testing.TB, name string) progress {
			old := d.set.Primary(t, d.key("", name))
			old.Kill(t)
			return progress{promoted: func() { d.set.WaitPromotion(t, old) }}
		}},
	}
}
