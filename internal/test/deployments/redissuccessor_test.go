//go:build deployments

package deployments

import (
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
)

// After a planned failover, the old primary says NOREPLICAS until it is demoted. Here it never is, so the holders
// must find its successor by themselves.
func TestHoldersLeavePrimaryWithoutReplicas(t *testing.T) {
	const clients = 20
	failOver := func(t *testing.T, set *testbed.SentinelSet, h holders, fault func()) {
		set.WaitReplicated(t)
		old := admin(t, set.Primary(t))
		must(t, old.ACLSetUser(t.Context(), "default", "-slaveof", "-replicaof").Err())
		fault()
		eventually(t, "the failover begins", func() bool {
			return admin(t, set.Sentinels()[0]).Do(t.Context(), "SENTINEL", "FAILOVER", set.MasterName()).Err() == nil
		})
		eventually(t, "the old primary stops", func() bool { return redisconn.WritesStopped(old.Del(t.Context(), "probe").Err()) })
		h.checkRenewed(t, defaultTTL, "after the failover")
	}
	t.Run("HAProxy", func(t *testing.T) {
		t.Parallel()
		d := sentinelBehindHAProxy(t, stopsAlone(), testbed.DetectionTime(6*time.Second)).(haproxyDeployment)
		failOver(t, d.set, hold(t, d, "held", clients, defaultTTL/3), func() {})
	})
	for name, fail := range map[string]func(*testbed.Server, testing.TB){"frozen": (*testbed.Server).Pause, "killed": (*testbed.Server).Kill} {
		t.Run(name+" Sentinel", func(t *testing.T) {
			t.Parallel()
			d := sentinel(redisSetup{})(t, stopsAlone(), testbed.DetectionTime(6*time.Second)).(sentinelDeployment)
			chosen := d.set.Sentinels()[2]
			d.address.hosts = []string{chosen.Addr()} // the Clients learn of the others from it
			failOver(t, d.set, hold(t, d, "held", clients, 0), func() { fail(chosen, t) })
		})
	}
}

// The primary has too few replicas, but no successor. Asking the Sentinels for one needs no new connection.
func TestSentinelClientsStayWithRealPrimary(t *testing.T) {
	d := sentinel(redisSetup{})(t, testbed.DetectionTime(time.Minute)).(sentinelDeployment)
	h, primary := hold(t, d, "held", 20, 0), admin(t, d.set.Primary(t))
	connections := func() int {
		n, err := strconv.Atoi(primary.InfoMap(t.Context(), "stats").Item("Stats", "total_connections_received"))
		must(t, err)
		return n
	}
	must(t, primary.ConfigSet(t.Context(), "min-replicas-to-write", "3").Err())
	before := connections()
	for range 3 {
		for _, lock := range h {
			if err := lock.Renew(t.Context()); !redisconn.WritesStopped(err) {
				t.Fatalf("Renew: %v", err)
			}
		}
	}
	if opened := connections() - before; opened >= len(h) {
		t.Errorf("%d Clients have opened %d connections", len(h), opened)
	}
	must(t, primary.ConfigSet(t.Context(), "min-replicas-to-write", "0").Err())
}

// A primary's machine does not answer, and has been replaced. Each new process, such as a cron job, makes one call.
func TestNewRedisClientsWithOneMachineSilent(t *testing.T) {
	firstCalls := func(t *testing.T, d deployment) {
		_, err := d.open(t).Lock(t.Context(), "ready", distlock.WithWait(patience))
		must(t, err)
		var calls sync.WaitGroup
		defer calls.Wait()
		for i := range 50 {
			c := d.open(t)
			calls.Go(func() {
				lock, err := c.TryLock(t.Context(), fmt.Sprint("job", i))
				if err != nil {
					t.Error(err)
					return
				}
				_ = lock.Unlock() // or each Client in turn would wait for its holder in Close
			})
		}
	}
	t.Run("Cluster", func(t *testing.T) {
		d := cluster(redisSetup{})(t).(clusterDeployment)
		old := d.set.Primary(t, d.key("", "ready"))
		old.Pause(t)
		endQuarantine(t, d.prefix, d.set.WaitPromotion(t, old))
		firstCalls(t, d)
	})
	t.Run("Sentinel", func(t *testing.T) {
		d := sentinel(redisSetup{})(t).(sentinelDeployment)
		old := d.set.Primary(t)
		old.Pause(t)
		endQuarantine(t, d.prefix, d.set.WaitPromotion(t, old))
		d.set.Sentinels()[0].Pause(t)
		firstCalls(t, d)
	})
	t.Run("Redlock", func(t *testing.T) {
		d := redlock(slices.Repeat([]program{installedRedis}, 5)...)(t).(redlockDeployment)
		_, err := timeLock(t.Context(), d.open(t), "first") // sets up the prefix on all nodes
		must(t, err)
		for _, s := range d.minority() {
			s.Pause(t)
			defer s.Resume(t) // before the Clients close
		}
		firstCalls(t, d)
	})
}
