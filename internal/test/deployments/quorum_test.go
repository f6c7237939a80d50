//go:build deployments

package deployments

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
)

// quorum is what the deployments of etcd and ZooKeeper have in common: three members, of which one
// leads.
type quorum struct {
	caps    driver.Capabilities
	cluster *testbed.Cluster
	ttl     time.Duration // of the Clients; default: defaultTTL

	// These are nil unless clients come through a load balancer.
	balancer *testbed.Server
	behind   routes // from the balancer to the members
}

const members = 3

// quorumOptions adds what all members need. They sync to disk, as they do by default.
func quorumOptions(opts ...[]testbed.Option) []testbed.Option {
	return append([]testbed.Option{testbed.Own(), testbed.Direct(), testbed.Durable()}, slices.Concat(opts...)...)
}

// addBalancer puts the members behind one address. For balancerFaults, they need the option testbed.Zones.
func (q *quorum) addBalancer(t testing.TB) {
	q.behind = newRoutes(t, q.cluster.Servers())
	var addrs []string
	for _, addr := range q.cluster.Addrs() {
		addrs = append(addrs, q.behind[addr].Addr())
	}
	q.balancer = testbed.Balancer(t, addrs)
}

// entrances returns the servers to which clients connect.
func (q quorum) entrances() []*testbed.Server {
	if q.balancer != nil {
		return []*testbed.Server{q.balancer}
	}
	return q.cluster.Servers()
}

// neighbor returns base, since each member has all locks.
func (quorum) neighbor(_, base string) string { return base }

// waitReplicated has nothing to wait for: a majority has a lock before it is granted.
func (quorum) waitReplicated(testing.TB, string) {}

// heal has nothing to do: each failover brings its member back, even if it fails.
func (quorum) heal(testing.TB) {}

// rollingRestart stops and starts one member after the other, the leader last, as operators do.
func (q quorum) rollingRestart(l limits) failover {
	return failover{
		name: "rolling-restart", limits: l, load: load{exclusive: true, holders: 4},
		prepare: func(t testing.TB) {
			leader := q.cluster.Leader(t)
			for _, s := range q.cluster.Servers() {
				if s != leader {
					s.Stop(t)
					s.Restart(t, true)
				}
			}
		},
		begin: func(t testing.TB, _ string) progress {
			old := q.cluster.Leader(t)
			// etcd may hand over seconds before it ends.
			stopped := make(chan error, 1)
			go func() {
				ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), patience)
				defer cancel()
				stopped <- old.Fault().Stop(ctx)
			}()
			restart := sync.OnceFunc(func() {
				must(t, <-stopped)
				old.Restart(t, true)
			})
			t.Cleanup(restart)
			return progress{promoted: func() { q.cluster.NextLeader(t, old) }, complete: restart}
		},
	}
}

// freeze pauses the member that victim returns, as if its machine hung. Its connections stay open.
func (q quorum) freeze(name string, l limits, victim func(testing.TB) *testbed.Server) failover {
	return q.disturb(name, l, victim, func(t testing.TB, s *testbed.Server) func() {
		s.Pause(t)
		return func() { s.Resume(t) }
	})
}

// balancerFaults returns the further ways in which a member becomes useless, and still gets its share of the
// balancer's connections.
func (q quorum) balancerFaults(l limits) []failover {
	if q.balancer == nil {
		return nil
	}
	return []failover{
		q.disturb("cut-off-leader", l, q.cluster.Leader, q.cluster.Cut),
		q.disturb("silent-follower", l, q.follower, func(_ testing.TB, s *testbed.Server) func() {
			q.behind[s.Addr()].Cut()
			return q.behind[s.Addr()].Heal
		}),
	}
}

func (q quorum) follower(t testing.TB) *testbed.Server {
	servers := q.cluster.Servers()
	return servers[(slices.Index(servers, q.cluster.Leader(t))+1)%members]
}

// disturb applies a fault to the member that victim returns, until the Clients have recovered.
func (q quorum) disturb(name string, l limits, victim func(testing.TB) *testbed.Server, fault func(testing.TB, *testbed.Server) (undo func())) failover {
	renewals := max(3, q.caps.RenewalsPerTTL)
	return failover{
		name: name, limits: l, load: load{exclusive: true, holders: 16, spread: cmp.Or(q.ttl, defaultTTL) / time.Duration(renewals)},
		begin: func(t testing.TB, _ string) progress {
			s := victim(t)
			undo := fault(t, s)
			rejoin := sync.OnceFunc(func() {
				undo()
				q.waitFollows(t, s)
			})
			t.Cleanup(rejoin)
			return progress{promoted: func() { q.cluster.NextLeader(t, s) }, rejoined: rejoin}
		},
	}
}

// waitFollows waits until s serves clients, and no longer takes itself for the leader.
func (q quorum) waitFollows(t testing.TB, s *testbed.Server) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), patience) // it may run in a Cleanup
	defer cancel()
	eventually(t, s.Addr()+" rejoins", func() bool {
		leads, err := q.cluster.Leads(ctx, s)
		return err == nil && !leads && s.Ping(ctx) == nil
	})
}
