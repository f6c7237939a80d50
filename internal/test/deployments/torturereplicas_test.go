//go:build deployments && linux

package deployments

import (
	"math"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/torture"
)

// This file has the faults of Sentinel and Cluster. They share one lane, and each ends with a deployment
// that is ready for a failover.

// replicaFaults has the faults that both have.
type replicaFaults struct {
	redisDeployment
	set replicated

	// primary returns the primary for a key.
	primary func(t testing.TB, key string) *testbed.Server

	// names returns the names that a primary has now. It is nil if there is only one primary.
	names func(t testing.TB, primary *testbed.Server) func(name string) bool

	// writesAlone is how long the writes of a primary count after it is cut off, according to docs/deploying/redis-replicas.md.
	writesAlone time.Duration

	// shortestCut makes a cut outlast the pause of the new primary.
	shortestCut time.Duration
}

// forever is the writesAlone of a primary that nothing stops.
const forever time.Duration = math.MaxInt64

func (d replicaFaults) all() []torture.Fault {
	return []torture.Fault{
		{Kind: "primary killed", Lane: "servers", Cause: d.killPrimary},
		{Kind: "primary frozen", Lane: "servers", Cause: d.freezePrimary},
		{Kind: "replica killed", Lane: "servers", Cause: func(s *torture.Step) {
			replica := torture.Pick(s.Rand, d.withRole(s.T, "slave"))
			restartServer(s, replica, true)
			d.set.Heal(s.T)
		}},
		d.cutZone(), d.cutZone(),
	}
}

// victim returns the primary of a busy name, and limits the step to that primary's names. replaced heals the
// deployment, and reports whether there was a failover.
func (d replicaFaults) victim(s *torture.Step) (old *testbed.Server, replaced func() bool) {
	key := d.key("", busyName(s))
	old = d.primary(s.T, key)
	s.Describe("%s", old.Addr())
	if d.names != nil {
		s.OnlyNames(d.names(s.T, old))
	}
	return old, func() bool {
		d.set.Heal(s.T)
		return d.primary(s.T, key) != old
	}
}

func (d replicaFaults) killPrimary(s *torture.Step) {
	s.Voids(d.lostWrites()) // even without a failover, since it has nothing on disk
	old, _ := d.victim(s)
	if s.Rand.IntN(2) == 0 {
		s.Describe("%s, whose replicas lag", old.Addr())
		old.StopReplication(s.T)
		time.Sleep(min(s.Length, 5*detectionTime)) // much longer, and no replica would be promoted
	}
	old.Kill(s.T)
	d.set.WaitPromotion(s.T, old)
	d.set.Heal(s.T)
}

func (d replicaFaults) freezePrimary(s *torture.Step) {
	old, replaced := d.victim(s)
	began := time.Now()
	old.Pause(s.T)
	s.Wait()
	old.Resume(s.T)
	if frozen := time.Since(began); replaced() {
		s.Voids(d.answersFor(frozen - detectionTime))
	}
}

// cutZone returns a fault that leaves some workers alone with a primary, and perhaps a Sentinel. No replica
// stays with them, since nothing would be promised then.
func (d replicaFaults) cutZone() torture.Fault {
	return torture.Fault{Kind: zoneCut, Lane: "servers", Cause: func(s *torture.Step) {
		old, replaced := d.victim(s)
		zone := []*testbed.Server{old}
		if d.sentinels != nil && s.Rand.IntN(2) == 0 {
			zone = append(zone, torture.Pick(s.Rand, d.sentinels))
		}
		began := time.Now()
		healServers, healWorkers := d.set.Cut(s.T, zone...), s.Split(testbed.Addrs(zone))
		s.Wait()
		time.Sleep(d.shortestCut - time.Since(began))
		healServers()
		healWorkers()
		if replaced() {
			s.Voids(d.answersFor(min(d.writesAlone, time.Since(began))))
		}
	}}
}

// answersFor returns the promises that end if a former primary accepts writes for this long.
func (d redisDeployment) answersFor(stale time.Duration) torture.Promises {
	if stale <= d.quarantine().AfterPromotion()-d.ttl() { // its last leases end within the quarantine
		return d.lostWrites()
	}
	return staleWrites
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
	replicas := replicaFaults{
		redisDeployment: d.redisDeployment, set: d.set, writesAlone: d.writesAlone(),
		primary: func(t testing.TB, _ string) *testbed.Server { return d.set.Primary(t) },
	}
	faults := append(replicas.all(),
		torture.Fault{Kind: "SENTINEL FAILOVER", Lane: "servers", Cause: func(s *torture.Step) {
			old, began := d.set.Primary(s.T), time.Now()
			defer func() { s.Voids(d.answersFor(time.Since(began))) }()
			s.Describe("from %s", old.Addr())
			d.set.Failover(s.T)
			d.set.WaitPromotion(s.T, old)
			s.Wait()
			d.set.Heal(s.T)
		}},
		torture.Fault{Kind: "Sentinel killed", Lane: "servers", Cause: func(s *torture.Step) {
			restartServer(s, torture.Pick(s.Rand, d.sentinels), true)
			d.set.Heal(s.T)
		}})
	if q := d.quarantine(); q.Chosen {
		replicas.shortestCut = detectionTime + q.Length + d.ttl()
		faults = favor(replicas.cutZone(), faults)
	}
	return d.newTarget(t, faults...)
}

// writesAlone returns how long Clients rely on a primary that has lost its replicas and most Sentinels.
func (d sentinelDeployment) writesAlone() time.Duration {
	if !d.quarantined() {
		return forever
	}
	return min(max(d.quarantine().Length/3, replicaPatience/2), replicaPatience)
}

func (d clusterDeployment) target(t *testing.T) torture.Target {
	replicas := replicaFaults{redisDeployment: d.redisDeployment, set: d.set, primary: d.set.Primary, names: d.names, writesAlone: detectionTime}
	return d.newTarget(t, append(replicas.all(),
		torture.Fault{Kind: "CLUSTER FAILOVER", Lane: "servers", Cause: func(s *torture.Step) {
			old := torture.Pick(s.Rand, d.withRole(s.T, "master"))
			s.Describe("from %s", old.Addr())
			d.set.Failover(s.T, old)
			d.set.Heal(s.T)
		}},
		torture.Fault{Kind: "slot moved", Lane: "servers", Cause: d.moveSlot})...)
}

// names returns a function that reports whether a name was in the slots of primary at the time of this call.
func (d clusterDeployment) names(t testing.TB, primary *testbed.Server) func(name string) bool {
	pipe := admin(t, primary).Pipeline()
	spans := pipe.ClusterSlots(t.Context())
	var slots [redisnode.Buckets]*redis.IntCmd
	for bucket := range slots {
		slots[bucket] = pipe.ClusterKeySlot(t.Context(), redisnode.Layout{Prefix: d.prefix}.History(bucket))
	}
	_, err := pipe.Exec(t.Context())
	must(t, err)
	return func(name string) bool {
		slot := int(slots[redisnode.Bucket(name)].Val())
		return slices.ContainsFunc(spans.Val(), func(span redis.ClusterSlot) bool {
			return span.Nodes[0].Addr == primary.Addr() && span.Start <= slot && slot <= span.End
		})
	}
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

// withoutQuarantine keeps the workers busy right after a failover, when a quarantine would stop all grants.
func withoutQuarantine(start func(*testing.T, ...testbed.Option) deployment) func(*testing.T, ...testbed.Option) deployment {
	return func(t *testing.T, opts ...testbed.Option) deployment {
		d := start(t, opts...)
		d.(quarantiner).turnQuarantineOff()
		return d
	}
}

// quarantinedSentinel has no min-replicas-to-write, so an old primary accepts writes until a partition ends. Its quarantine is
// half the default, and held locks outlast a failover.
func quarantinedSentinel(t *testing.T, opts ...testbed.Option) deployment {
	d := sentinel(redisSetup{acl: "redis"})(t, opts...).(sentinelDeployment)
	d.address.params.Set("ttl", outlastingTTL.String())
	d.address.params.Set("quarantine", (usualPause / 2).String())
	return d
}

func quarantinedCluster(t *testing.T, opts ...testbed.Option) deployment {
	d := cluster(redisSetup{acl: "cluster"})(t, opts...).(clusterDeployment)
	d.address.params.Set("quarantine", "5s") // the TTL and the node timeout
	return d
}
