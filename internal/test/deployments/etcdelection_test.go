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
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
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
	old := d.cluster.Leader(t)
	stop := d.meterOutage(t, old) // from now on, since a late renewal leaves less time for the election
	if n := lost(); n > 0 {
		t.Fatalf("%d of %d Clients have lost their locks without a fault", n, clients)
	}

	old.Pause(t)
	began := time.Now()
	d.cluster.NextLeader(t, old)
	election := time.Since(began)
	n, outage := lost(), stop()
	t.Logf("the election has taken %v and all outages %v, and %d of %d Clients have lost their locks", election, outage, n, clients)
	// This is the rule of docs/deploying/choosing.md. A split vote or a busy machine can take longer than it allows.
	const margin = ttl/10 + 2*time.Millisecond
	if n > 0 && (outage+time.Second+margin)*3/2 < ttl {
		t.Error("want no loss")
	}
}

// meterOutage keeps writing to the members other than old. stop returns the sum of the long gaps between the answers.
// Besides an election, those include a second one, a slow disk, and stalls of the members or of this process.
func (d etcdDeployment) meterOutage(t *testing.T, old *testbed.Server) (stop func() time.Duration) {
	const pause, long = 20 * time.Millisecond, 100 * time.Millisecond
	others := slices.DeleteFunc(d.cluster.Addrs(), func(addr string) bool { return addr == old.Addr() })
	cli := connectEtcd(t, clientv3.Config{Endpoints: others})
	running, cancel := context.WithCancel(t.Context())
	total := make(chan time.Duration, 1)
	go func() {
		var sum time.Duration
		for last, more := time.Now(), true; more; {
			ctx, cancel := context.WithTimeout(running, long) // a write that was forwarded to old is lost
			_, err := cli.Put(ctx, "meter", "")
			cancel()
			if more = running.Err() == nil; err == nil || !more {
				if gap := time.Since(last); gap > long {
					sum += gap
				}
				last = time.Now()
			}
			task.Sleep(running, pause)
		}
		total <- sum
	}()
	return func() time.Duration { cancel(); return <-total }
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
