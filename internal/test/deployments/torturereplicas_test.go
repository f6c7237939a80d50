//go:build deployments && linux

package deployments

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/torture"
)

// This file has the faults of Sentinel and Cluster. They share one lane, and each ends with a deployment
// that is ready for a failover.

// replicaFaults returns the faults that both have. primary returns the primary for a key.
func (d redisDeployment) replicaFaults(set replicated, primary func(t testing.TB, key string) *testbed.Server) []torture.Fault {
	hotKey := func(s *torture.Step) string { return d.key("", busyName(s)) }
	return []torture.Fault{
		{Kind: "primary killed", Lane: "servers", Cause: func(s *torture.Step) {
			s.Voids(d.lostWrites()) // even without a failover, since it has nothing on disk
			old := primary(s.T, hotKey(s))
			if s.Describe("%s", old.Addr()); s.Rand.IntN(2) == 0 {
				s.Describe("%s, whose replicas lag", old.Addr())
				old.StopReplication(s.T)
				s.Wait()
			}
			old.Kill(s.T)
			set.WaitPromotion(s.T, old)
			set.Heal(s.T)
		}},
		{Kind: "primary frozen", Lane: "servers", Cause: func(s *torture.Step) {
			key := hotKey(s)
			old := primary(s.T, key)
			s.Describe("%s", old.Addr())
			began := time.Now()
			old.Pause(s.T)
			s.Wait()
			old.Resume(s.T)
			frozen := time.Since(began)
			switch set.Heal(s.T); {
			case primary(s.T, key) == old:
			case frozen+tortureTTL <= detectionTime+d.quarantine(): // its last leases end within the quarantine
				s.Voids(d.lostWrites())
			default:
				s.Voids(staleWrites)
			}
		}},
		{Kind: "replica killed", Lane: "servers", Cause: func(s *torture.Step) {
			replica := torture.Pick(s.Rand, d.withRole(s.T, "slave"))
			restartServer(s, replica, true)
			set.Heal(s.T)
		}},
	}
}

// busyName returns one of the names for which all workers compete.
func busyName(s *torture.Step) string {
	return torture.Pick(s.Rand, slices.Concat(torture.HotNames(s.Round), torture.SharedNames(s.Round)))
}

// staleWrites are the promises that end if a former primary still answers.
const staleWrites = torture.Data | torture.Exclusion | torture.Tokens

// detectionTime is the testbed's default. No promotion comes sooner.
const detectionTime = 2 * time.Second

func (d redisDeployment) withRole(t testing.TB, role string) []*testbed.Server {
	return slices.DeleteFunc(slices.Clone(d.servers), func(s *testbed.Server) bool {
		info, err := admin(t, s).Info(t.Context(), "replication").Result()
		must(t, err)
		return !strings.Contains(info, "role:"+role)
	})
}

func (d sentinelDeployment) target(t *testing.T) torture.Target {
	return d.newTarget(t, append(d.replicaFaults(d.set, func(t testing.TB, _ string) *testbed.Server { return d.set.Primary(t) }),
		torture.Fault{Kind: "SENTINEL FAILOVER", Lane: "servers", Cause: func(s *torture.Step) {
			s.Voids(staleWrites)
			old := d.set.Primary(s.T)
			s.Describe("from %s", old.Addr())
			d.set.Failover(s.T)
			d.set.WaitPromotion(s.T, old)
			s.Wait()
			d.set.Heal(s.T)
		}},
		torture.Fault{Kind: "Sentinel killed", Lane: "servers", Cause: func(s *torture.Step) {
			restartServer(s, torture.Pick(s.Rand, d.sentinels), true)
			d.set.Heal(s.T)
		}})...)
}

func (d clusterDeployment) target(t *testing.T) torture.Target {
	return d.newTarget(t, append(d.replicaFaults(d.set, d.set.Primary),
		torture.Fault{Kind: "CLUSTER FAILOVER", Lane: "servers", Cause: func(s *torture.Step) {
			old := torture.Pick(s.Rand, d.withRole(s.T, "master"))
			s.Describe("from %s", old.Addr())
			d.set.Failover(s.T, old)
			d.set.Heal(s.T)
		}},
		torture.Fault{Kind: "slot moved", Lane: "servers", Cause: d.moveSlot})...)
}

// moveSlot moves the slot of a busy name to another shard. It pauses when half of the keys have moved.
func (d clusterDeployment) moveSlot(s *torture.Step) {
	t, ctx, name := s.T, s.T.Context(), busyName(s)
	source := d.set.Primary(t, d.key("", name))
	target := torture.Pick(s.Rand, slices.DeleteFunc(d.withRole(t, "master"), func(p *testbed.Server) bool { return p == source }))
	s.Describe("of %s, from %s to %s", name, source.Addr(), target.Addr())
	from, to := admin(t, source), admin(t, target)
	slot, err := from.ClusterKeySlot(ctx, d.key("", name)).Result()
	must(t, err)
	must(t, to.Do(ctx, "CLUSTER", "SETSLOT", slot, "IMPORTING", from.ClusterMyID(ctx).Val()).Err())
	must(t, from.Do(ctx, "CLUSTER", "SETSLOT", slot, "MIGRATING", to.ClusterMyID(ctx).Val()).Err())

	host, port, err := net.SplitHostPort(target.Addr())
	must(t, err)
	move := func(n int64) {
		for _, key := range from.ClusterGetKeysInSlot(ctx, int(slot), int(n)).Val() {
			command := []any{"MIGRATE", host, port, key, 0, patience.Milliseconds()}
			if target.Password() != "" {
				command = append(command, "AUTH", target.Password())
			}
			insist(t, "MIGRATE", func() error { return from.Do(ctx, command...).Err() }) // the target may be full
		}
	}
	count := func() int64 {
		n, err := from.ClusterCountKeysInSlot(ctx, int(slot)).Result()
		must(t, err)
		return n
	}
	move(count() / 2)
	s.Wait()
	eventually(t, "the slot is empty", func() bool { move(100); return count() == 0 })
	for _, node := range []*redis.Client{to, from} {
		must(t, node.Do(ctx, "CLUSTER", "SETSLOT", slot, "NODE", to.ClusterMyID(ctx).Val()).Err())
	}
	d.set.Primary(t, d.key("", name))
	d.set.Heal(t)
}

func quarantinedCluster(t *testing.T, opts ...testbed.Option) deployment {
	d := cluster(redisSetup{acl: "cluster"})(t, opts...).(clusterDeployment)
	d.address.params.Set("quarantine", "5s") // the TTL and the node timeout
	return d
}
