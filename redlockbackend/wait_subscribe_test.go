package redlockbackend

import (
	"context"
	"errors"
	"net"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/redlockbackend/internal/conn"
)

func (r *testDriver) mustSubscribe(name string) <-chan struct{} {
	r.t.Helper()
	released, stop, err := r.Subscribe(r.t.Context(), name)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(stop)
	return released
}

// acquireAndRelease makes all nodes publish a release. If only a majority did, subscribers
// could miss it, since they may not have subscribed at all nodes yet.
func (r *testDriver) acquireAndRelease(name string) {
	r.t.Helper()
	g := r.mustAcquire(request(name))
	eventually(r.t, "all nodes have the lock", func() bool { return r.countNodes(name, "") == len(r.nodes) })
	r.mustReleaseOnAll(g)
}

func wantNotified(t testing.TB, released <-chan struct{}) {
	t.Helper()
	select {
	case <-released:
	case <-time.After(maxWait):
		t.Fatal("no notification")
	}
}

func TestSubscribe(t *testing.T) {
	r := openNodes(t, 5)
	name := testbed.Name(t)
	released := r.peer().mustSubscribe(name)
	sibling := r.peer().mustSubscribe(name + "-other")

	r.acquireAndRelease(name)
	wantNotified(t, released)

	// A release on only two nodes does not free a majority.
	for i := range 3 {
		r.occupy(i, name)
	}
	r.wantHeld(request(name)) // acquires the lock on two nodes, and releases it there
	eventually(t, "only the rival has the lock", func() bool { return r.countNodes(name, "") == 3 })
	r.acquireAndRelease(name + "-other")
	wantNotified(t, sibling)
	select {
	case <-released:
		t.Error("notified, but only two nodes published the release")
	default:
	}
}

// Each release that a majority publishes causes one notification, however many releases came
// before it.
func TestEveryReleaseNotifies(t *testing.T) {
	s := &subscription{released: make(chan struct{}, 1), published: make(map[string]int)}
	for i := range 3000 {
		owner := strconv.Itoa(i)
		for n := range 3 {
			s.onRelease(new(conn.Node), owner, 3)
			if got := len(s.released); got != n/2 {
				t.Fatalf("release %d, published by %d nodes: %d notifications", i, n+1, got)
			}
		}
		<-s.released
	}
}

// Notifications arrive although a minority of the nodes is dead. Waiters are also notified
// when a majority of the connections was replaced, since they may have missed a release.
func TestNotificationsWithDeadNodes(t *testing.T) {
	r, ps := openProxied(t, 5, nil)
	name := testbed.Name(t)
	ps[0].Refuse()
	ps[1].Cut()
	released := r.mustSubscribe(name)
	other := openNodes(t, 5) // reaches all nodes
	other.layout = r.layout
	other.acquireAndRelease(name)
	wantNotified(t, released)
	for _, p := range ps[2:] {
		p.Reset()
	}
	wantNotified(t, released)
	other.acquireAndRelease(name)
	wantNotified(t, released)
}

// Subscribe fails while a majority of the nodes is dead.
func TestSubscribeWithoutMajority(t *testing.T) {
	r, ps := openProxied(t, 3, nil)
	ps[0].Refuse()
	ps[1].Refuse()
	name := testbed.Name(t)
	_, _, err := r.Subscribe(t.Context(), name)
	wantQuorum(t, err, false)
	ps[0].Heal()
	ps[1].Heal()
	released := r.mustSubscribe(name)
	r.acquireAndRelease(name)
	wantNotified(t, released)
}

// This call needs its own backend. It leaves checks of the nodes running, whose errors a later call would share.
func TestSubscribeWithEndedContext(t *testing.T) {
	r, ps := openProxied(t, 3, nil)
	ps[0].Refuse()
	ps[1].Refuse()
	name := testbed.Name(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := r.Subscribe(ctx, name); !errors.Is(err, context.Canceled) {
		t.Errorf("Subscribe with an ended context: %v", err)
	}
}

// If a majority of the nodes refuses SUBSCRIBE, Subscribe returns the errors of the servers.
func TestSubscribeRefused(t *testing.T) {
	s := testbed.RedisNodes(t, 3)
	addrs := testbed.Addrs(s)
	for refusing := 1; refusing <= 2; refusing++ {
		login := redistest.SetUser(t, addrs[:refusing], "mute", "~*", "&*", "+@all", "-subscribe")
		redistest.SetUser(t, addrs[refusing:], "mute", "~*", "&*", "+@all")
		r := open(t, s, addrs, nil, login)
		name := testbed.Name(t)
		if refusing == 1 {
			released := r.mustSubscribe(name)
			r.acquireAndRelease(name)
			wantNotified(t, released)
			continue
		}
		for range 2 {
			_, _, err := r.Subscribe(t.Context(), name)
			wantQuorum(t, err, true)
			if !strings.Contains(err.Error(), "'subscribe'") {
				t.Errorf("Subscribe: %v, want the servers' refusal", err)
			}
		}
	}
}

// The driver unsubscribes from a channel when the last subscription of the channel ends.
func TestUnsubscribe(t *testing.T) {
	r := openNodes(t, 3)
	name := testbed.Name(t)
	var stops []func()
	for _, name := range []string{name, name, name + "-2"} {
		_, stop, err := r.Subscribe(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		stops = append(stops, stop)
	}
	subscribers := func(name string) int64 {
		return r.raw[0].PubSubNumSub(t.Context(), r.layout.Hints(name)).Val()[r.layout.Hints(name)]
	}
	eventually(t, "the node has a subscriber", func() bool { return subscribers(name) == 1 && subscribers(name+"-2") == 1 })
	stops[0]()
	stops[0]()
	released := r.mustSubscribe(name)
	stops[1]()
	r.group.Wait()
	r.acquireAndRelease(name)
	wantNotified(t, released)
	stops[2]()
	eventually(t, "the second channel has no subscriber", func() bool { return subscribers(name+"-2") == 0 })
	if subscribers(name) != 1 {
		t.Error("the first channel has no subscriber, although a subscription is still open")
	}
}

func TestAbandonedWaitsDuringOutageLeaveNoChannels(t *testing.T) {
	s := testbed.RedisNodes(t, 3)
	p := s[2].Proxy(t)
	r := open(t, s, []string{s[0].Addr(), s[1].Addr(), p.Addr()}, nil, noRetries)
	channels := func() []string { return r.raw[2].PubSubChannels(t.Context(), r.layout.Prefix+":*").Val() }
	r.subscribeOnAll("kept")
	p.Refuse()
	p.Reset()
	for range 10 {
		_, stop, err := r.Subscribe(t.Context(), "abandoned")
		if err != nil {
			t.Fatal(err)
		}
		r.group.Wait() // until the third node has failed
		stop()
	}
	eventually(t, "the node has no subscription", func() bool { return len(channels()) == 0 })
	p.Heal()
	eventually(t, "the node has a subscription again", func() bool { return len(channels()) > 0 })
	if got := channels(); len(got) != 2 {
		t.Errorf("channels %q, want only those of the bucket with a waiter", got)
	}
}

// The test counts goroutines, so it is not parallel.
func TestSubscriptionsDoNotPileUpBehindADial(t *testing.T) {
	s := testbed.RedisNodes(t, 3)
	var off atomic.Bool
	r := open(t, s, testbed.Addrs(s), &Options{NodeTimeout: patientTimeout}, func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
			if address == s[2].Addr() && off.Load() {
				<-t.Context().Done()
			}
			return new(net.Dialer).DialContext(ctx, network, address)
		}
	})
	r.warmUp()
	off.Store(true)
	subscribe := func(name string) (stop func()) {
		redistest.InTime(t, patientTimeout, func() (err error) {
			_, stop, err = r.Subscribe(t.Context(), name)
			return err
		})
		return stop
	}
	defer subscribe("kept")()
	before := runtime.NumGoroutine()
	for i := range 200 {
		stop := subscribe(strconv.Itoa(i))
		stop()
	}
	eventually(t, "the goroutines have ended", func() bool { return runtime.NumGoroutine() < before+20 })
}

func TestReturningNodeGetsMissedSubscriptions(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 3, nil)
	ps[2].Refuse()
	r.mustSubscribe("n")
	r.group.Wait()
	time.Sleep(patientTimeout) // a shorter failure would not count as an outage
	ps[2].Heal()
	eventually(t, "the node has the subscription", func() bool {
		return r.check() == nil && len(r.raw[2].PubSubChannels(t.Context(), r.layout.Prefix+":*").Val()) == 2
	})
}

func TestReleasesOfAMinorityAreForgotten(t *testing.T) {
	s := &subscription{published: make(map[string]int)}
	for i := range 3 * maxPublished {
		s.onRelease(new(conn.Node), strconv.Itoa(i), 2)
	}
	if n := len(s.published); n > maxPublished {
		t.Errorf("the subscription remembers %d releases", n)
	}
}
