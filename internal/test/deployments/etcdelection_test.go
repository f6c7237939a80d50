//go:build deployments

package deployments

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
)

// After an election, a renewal needs about ten requests to move a full session to a new lease. A frozen leader
// answers none of those that reach it.
func TestEtcdShortTTLWithFrozenLeader(t *testing.T) {
	const clients, locks, ttl = 12, 250, 5 * time.Second
	d := etcdSetup{program: newestEtcd}.start(t)
	var sessions holders                        // one lock of each
	spread := time.NewTicker(ttl / 3 / clients) // so that the fault meets each at another point between two renewals
	defer spread.Stop()
	for i := range clients {
		<-spread.C
		c := d.open(t, distlock.WithTTL(ttl))
		all, errs := make(holders, locks), make([]error, locks)
		var wg sync.WaitGroup
		for j := range locks {
			wg.Go(func() { all[j], errs[j] = c.Lock(t.Context(), fmt.Sprint(i, "-", j), distlock.WithWait(patience)) })
		}
		wg.Wait()
		for _, err := range errs {
			must(t, err)
		}
		sessions = append(sessions, all[0])
	}
	lost := func() int {
		horizon := time.Now().Add(ttl)
		eventually(t, "each session is renewed or lost", func() bool {
			return !slices.ContainsFunc(sessions, func(l *distlock.Lock) bool { return l.Err() == nil && l.ValidUntil().Before(horizon) })
		})
		return len(slices.DeleteFunc(slices.Clone(sessions), func(l *distlock.Lock) bool { return l.Err() == nil }))
	}
	if n := lost(); n > 0 {
		t.Fatalf("%d of %d Clients have lost their locks without a fault", n, clients)
	}

	old := d.cluster.Leader(t)
	old.Pause(t)
	began := time.Now()
	d.cluster.NextLeader(t, old)
	election := time.Since(began)
	n := lost()
	t.Logf("the election has taken %v, and %d of %d Clients have lost their locks", election, n, clients)
	// This is the rule of docs/choosing.md. A split vote can take longer than it allows.
	if n > 0 && (election+time.Second)*3/2 < ttl {
		t.Error("want no loss")
	}
}

// A leader refuses writes while it hands over, as it does before each graceful restart.
func TestEtcdLeaderHandsOver(t *testing.T) {
	const handOvers, callers = 15, 8
	d := etcdSetup{program: newestEtcd}.start(t)
	c := d.open(t)
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	var progress [callers]chan struct{}
	for i := range progress {
		progress[i] = make(chan struct{})
		wg.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				ran, err := distlock.TryDo(t.Context(), c, fmt.Sprint(i, "-", n), func(context.Context, *distlock.Lock) error { return nil })
				if !ran || err != nil {
					t.Errorf("TryDo of a free lock: %t, %v", ran, err)
				}
				select {
				case progress[i] <- struct{}{}:
				default:
				}
			}
		})
	}
	admins := map[string]*clientv3.Client{}
	for _, addr := range d.cluster.Addrs() {
		admins[addr] = connectEtcd(t, clientv3.Config{Endpoints: []string{addr}})
	}
	for range handOvers {
		for _, p := range progress {
			<-p
		}
		next, err := d.root.Status(t.Context(), d.follower(t).Addr())
		must(t, err)
		_, err = admins[d.cluster.Leader(t).Addr()].MoveLeader(t.Context(), next.Header.MemberId)
		must(t, err)
	}
}
