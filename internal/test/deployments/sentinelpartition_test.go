//go:build deployments

package deployments

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
)

const (
	usualDownAfter, shortDownAfter = 30 * time.Second, 2 * time.Second

	// replicaPatience is how long a Client relies on a primary whose replica is silent, without the Sentinels.
	replicaPatience = 10 * time.Second
)

// TestSentinelPartition checks Sentinel without min-replicas-to-write, and Clients with a default URL.
func TestSentinelPartition(t *testing.T) {
	cases{
		"usual":             sentinelPartition{downAfter: usualDownAfter}.run,
		"a replica stays":   sentinelPartition{downAfter: shortDownAfter, replicaStays: true}.run,
		"all are reachable": sentinelPartition{downAfter: shortDownAfter, reachesAll: true}.run,
		"control":           sentinelPartition{downAfter: shortDownAfter, params: noQuarantine}.run,

		"replicas killed":  goesOn(func(s *testbed.SentinelSet) []*testbed.Server { return s.Servers()[1:] }, (*testbed.Server).Kill),
		"replicas frozen":  goesOn(func(s *testbed.SentinelSet) []*testbed.Server { return s.Servers()[1:] }, (*testbed.Server).Pause),
		"Sentinels killed": goesOn((*testbed.SentinelSet).Sentinels, (*testbed.Server).Kill),
		"Sentinels frozen": goesOn((*testbed.SentinelSet).Sentinels, (*testbed.Server).Pause),
	}.run(t)
}

// A sentinelPartition leaves the primary with a Sentinel and some Clients, whose URL has only that Sentinel.
type sentinelPartition struct {
	downAfter    time.Duration
	replicaStays bool
	reachesAll   bool // only the servers are cut off from each other
	params       string
}

func (c sentinelPartition) run(t *testing.T) {
	set := testbed.RedisSentinel(t, testbed.Zones(), testbed.DetectionTime(c.downAfter))
	old := set.Primary(t)
	endQuarantine(t, "distlock", old)
	zone := []*testbed.Server{old, set.Sentinels()[0]}
	if c.replicaStays {
		zone = append(zone, set.Servers()[2])
	}
	border := faultproxy.NewDialer()
	open := func(inside bool, hosts ...string) *distlock.Client {
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			if slices.Contains(testbed.Addrs(zone), addr) == inside || inside && c.reachesAll {
				return new(net.Dialer).DialContext(ctx, network, addr)
			}
			return border.Dial(ctx, network, addr)
		}
		url := "redis+sentinel://" + strings.Join(hosts, ",") + "/" + set.MasterName() + "?" + c.params
		return linked(t, openWithDialer(t, url, dial, nil), border).Client
	}
	insider, outsider := open(true, set.Addrs()[0]), open(false, set.Addrs()...)
	checkAtOnce(t, outsider, "first")
	set.WaitReplicated(t)

	border.Cut()
	defer set.Cut(t, zone...)()
	cut := time.Now()
	held := []*distlock.Lock{ // the new primary knows nothing of these
		take(t, insider, "exclusive"),
		take(t, insider, "shared", distlock.Shared()),
		take(t, insider, "fixed", distlock.WithFixedLease(time.Hour)),
	}
	if c.params == noQuarantine {
		checkTwoHolders(t, held[0], outsider)
		return
	}
	lastGrant := make(chan time.Duration, 1)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	go func() {
		var last time.Duration
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			if ran, _ := distlock.TryDo(ctx, insider, "busy", doNothing); ran {
				last = time.Since(cut)
			}
		}
		lastGrant <- last
	}()
	stopped := make(chan time.Duration, 1)
	go func() {
		for _, lock := range held {
			within(promotionPause+patience, func() bool { return lock.Err() != nil })
		}
		stopped <- time.Since(cut)
	}()

	for _, lock := range held {
		if take(t, outsider, lock.Name()); lock.Err() == nil {
			t.Fatalf("two holders at once of %q, %v after the cut", lock.Name(), time.Since(cut))
		}
	}
	resumed := time.Since(cut)
	for who, client := range map[string]*distlock.Client{"an old Client": insider, "a new Client": open(true, set.Addrs()[0])} {
		_, err := client.TryLock(t.Context(), "late")
		if !errors.Is(err, distlock.ErrUnavailable) || errors.Is(err, distlock.ErrHeld) || !strings.Contains(err.Error(), "may have been replaced") {
			t.Errorf("TryLock of %s on the old primary: %v", who, err)
		}
		t.Logf("%s: %v", who, err)
	}
	stop()
	last := <-lastGrant
	if !c.reachesAll && last > replicaPatience+time.Second {
		t.Errorf("the old primary has granted a lock %v after the cut", last)
	}
	fmt.Printf("%s: after the cut, the old primary grants for %.1fs, its holders stop at %.1fs, and the new one grants from %.1fs\n",
		t.Name(), last.Seconds(), (<-stopped).Seconds(), resumed.Seconds())
}

// goesOn returns a test in which some servers fail. No call may fail, and no lock may be lost.
func goesOn(victims func(*testbed.SentinelSet) []*testbed.Server, fail func(*testbed.Server, testing.TB)) func(*testing.T) {
	return func(t *testing.T) {
		set := testbed.RedisSentinel(t, testbed.DetectionTime(usualDownAfter))
		endQuarantine(t, "distlock", set.Primary(t))
		url := "redis+sentinel://" + strings.Join(set.Addrs(), ",") + "/" + set.MasterName()
		busy, quiet, holder := openURL(t, url), openURL(t, url), openURL(t, url)
		checkAtOnce(t, busy, "busy")
		checkAtOnce(t, quiet, "quiet")
		held := take(t, holder, "held")
		for _, s := range victims(set) {
			fail(s, t)
		}

		var longest time.Duration
		for end := time.Now().Add(replicaPatience + usualPause + slack); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
			began := time.Now()
			checkAtOnce(t, busy, "busy")
			longest = max(longest, time.Since(began))
		}
		checkAtOnce(t, quiet, "quiet")
		must(t, held.Unlock())
		fmt.Printf("%s: the slowest call took %v\n", t.Name(), longest.Round(time.Millisecond))
	}
}
