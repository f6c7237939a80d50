package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

func (n *node) mustSubscribe(name string) (released <-chan struct{}, stop func()) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), maxWait)
	defer cancel()
	released, stop, err := n.Subscribe(ctx, name)
	if err != nil {
		n.t.Fatalf("Subscribe(%q): %v", name, err)
	}
	return released, stop
}

func wantNotification(t testing.TB, released <-chan struct{}, what string) {
	t.Helper()
	select {
	case <-released:
	case <-time.After(maxWait):
		t.Fatalf("no notification %s", what)
	}
}

// acquireAndRelease acquires a free lock and releases it.
func (n *node) acquireAndRelease(name string) {
	n.t.Helper()
	if err := n.acquire(request(name)).Release(n.t.Context()); err != nil {
		n.t.Fatal(err)
	}
}

// takeTurn makes the server notify n: it waits for a lock, which is then released.
func (n *node) takeTurn(name string) {
	n.t.Helper()
	holder, waiter := n.acquire(request(name)), n.join(request(name), fresh)
	n.release(holder)
	n.release(waiter)
}

// subscribers returns how many connections have subscribed to the channel of name.
func (n *node) subscribers(name string) int64 {
	n.t.Helper()
	ch := n.inbox(name)
	m, err := n.raw.PubSubNumSub(n.t.Context(), ch).Result()
	if err != nil {
		n.t.Fatal(err)
	}
	return m[ch]
}

func TestWaitersShareConnection(t *testing.T) {
	proxy := testbed.Redis(t).Proxy(t)
	n := open(t, proxy.Addr(), nil)
	n.takeTurn("a")
	before := proxy.Stats().Open
	var stops []func()
	for _, name := range []string{"a", "b", "c", "a", sameBucket("a")} {
		_, stop := n.mustSubscribe(name)
		stops = append(stops, stop)
	}
	if open := proxy.Stats().Open - before; open != 1 {
		t.Errorf("five subscriptions opened %d connections, want 1", open)
	}
	for _, stop := range stops {
		stop()
		stop() // harmless
	}
	eventually(t, "the channel is unsubscribed", func() bool { return n.subscribers("b") == 0 })
	released, stop := n.mustSubscribe("b")
	defer stop()
	n.takeTurn("b")
	wantNotification(t, released, "after a new subscription")
}

// Nobody publishes to the inbox of a waiter that has left, so the driver must not wait for a message.
func TestAbandonedWaitsLeaveNoChannels(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	for i := range 120 {
		// Some calls give up before the server has confirmed the subscription.
		ctx, cancel := context.WithTimeout(t.Context(), time.Microsecond<<(i%20))
		if _, stop, err := n.Subscribe(ctx, strconv.Itoa(i)); err == nil {
			stop()
		}
		cancel()
	}
	_, stop := n.mustSubscribe("kept")
	defer stop()
	eventually(t, "only the channel with a waiter is subscribed", func() bool {
		return slices.Equal(n.raw.PubSubChannels(t.Context(), n.layout.Prefix+":*").Val(), []string{n.inbox("kept")})
	})
}

// If a new subscription begins while the driver unsubscribes from the channel, it must still
// receive releases.
func TestSubscribeDuringUnsubscribe(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	for range 100 {
		_, stop := n.mustSubscribe("n")
		stop()
		released, stop := n.mustSubscribe("n")
		for len(released) > 0 {
			<-released
		}
		n.takeTurn("n")
		wantNotification(t, released, "after a subscription during an unsubscribe")
		stop()
	}
}

// Waiters miss releases during an outage, so the driver notifies them after it.
func TestNotificationAfterLostConnection(t *testing.T) {
	srv := testbed.Redis(t)
	proxy := srv.Proxy(t)
	n := open(t, proxy.Addr(), nil)
	released, stop := n.mustSubscribe("n")
	defer stop()
	released2, stop2 := n.mustSubscribe("m")
	defer stop2()
	proxy.Reset()
	wantNotification(t, released, "after a reset")
	wantNotification(t, released2, "after a reset")

	proxy.Refuse()
	proxy.Reset()
	if _, _, err := n.Subscribe(t.Context(), "x"); err == nil {
		t.Error("Subscribe without a server succeeded")
	} else {
		wantTransient(t, err)
	}
	if len(released) != 0 {
		t.Error("waiters were notified during the outage, and would send useless requests")
	}
	proxy.Heal()
	wantNotification(t, released, "after the outage")
	n.takeTurn("n")
	wantNotification(t, released, "at the release")
}

func TestSubscribeRefused(t *testing.T) {
	addr := testbed.Redis(t).Addr()
	n := open(t, addr, nil, newUser(t, addr, "mute", "~*", "+@all"))
	for range 2 {
		_, _, err := n.Subscribe(t.Context(), "n")
		wantPermanent(t, err)
		if !strings.Contains(err.Error(), "NOPERM") {
			t.Fatalf("Subscribe: %v, want the server's refusal", err)
		}
	}
	n.takeTurn("n") // works, although this user may not publish to the channel
	if n.exists(n.layout.Lock("n")) {
		t.Error("the lock still exists")
	}
}

func TestSubscribeEndsWithItsContext(t *testing.T) {
	proxy := testbed.Redis(t).Proxy(t)
	n := open(t, proxy.Addr(), nil)
	_, stop := n.mustSubscribe("m") // opens the connection
	defer stop()
	proxy.Cut()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, _, err := n.Subscribe(ctx, "n"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Subscribe = %v, want DeadlineExceeded", err)
	}
}

func TestCloseEndsSubscriptions(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	_, stop := n.mustSubscribe("n")
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	stop()
	if _, _, err := n.Subscribe(t.Context(), "n"); !errors.Is(err, redis.ErrClosed) {
		t.Errorf("Subscribe after Close: %v", err)
	}
	eventually(t, "no subscription is left", func() bool { return n.subscribers("n") == 0 })
}

// maxConnections is the maximum number of connections that a driver may open in an outage
// of 5 s. With the shortest possible pauses it makes 14 tries, with two connections each.
const maxConnections = 28

// While the server refuses connections, the driver must pause between its tries.
func TestReconnectRate(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	proxy := testbed.Redis(t).Proxy(t)
	n := open(t, proxy.Addr(), nil)
	_, stop := n.mustSubscribe("n")
	defer stop()
	before := proxy.Stats()
	proxy.Refuse()
	proxy.Reset()
	time.Sleep(5 * time.Second)
	if n := proxy.Stats().Conns - before.Conns; n > maxConnections {
		t.Errorf("%d connections in 5 s, want at most %d", n, maxConnections)
	}
}

// The same must hold if an administrator removes the permission to subscribe.
func TestReconnectRateWithoutPermission(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	srv := testbed.Redis(t)
	proxy := srv.Proxy(t)
	n := open(t, proxy.Addr(), nil, newUser(t, srv.Addr(), "revoked", "~*", "&*", "+@all"))
	_, stop := n.mustSubscribe("n")
	defer stop()
	before := proxy.Stats()
	newUser(t, srv.Addr(), "revoked", "~*", "&*", "+@all", "-subscribe")
	proxy.Reset()
	time.Sleep(5 * time.Second)
	if n := proxy.Stats().Conns - before.Conns; n > maxConnections {
		t.Errorf("%d connections in 5 s, want at most %d", n, maxConnections)
	}
}

// If the server closes each connection soon, the driver must pause before the next one.
// Otherwise waiters would be notified, and poll, all the time.
func TestServerClosesSubscriptions(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	n := open(t, testbed.Redis(t, testbed.Own()).Addr(), nil)
	released, stop := n.mustSubscribe("a")
	defer stop()
	notified := 0
	for end := time.Now().Add(4 * time.Second); time.Now().Before(end); {
		if err := n.raw.Do(t.Context(), "CLIENT", "KILL", "TYPE", "pubsub").Err(); err != nil {
			t.Fatal(err)
		}
		select {
		case <-released:
			notified++
		case <-time.After(5 * time.Millisecond):
		}
	}
	if notified > 20 { // usually 8
		t.Errorf("%d notifications in 4 s, want at most 20", notified)
	}
}

// One name begins with the other, and their messages share a channel.
func TestReleaseWakesNoWaiterOfSimilarName(t *testing.T) {
	t.Parallel()
	longer := "job/0"
	for i := 1; redisnode.Bucket(longer) != redisnode.Bucket("job"); i++ {
		longer = fmt.Sprint("job/", i)
	}
	for _, names := range [][2]string{{"job", longer}, {longer, "job"}} {
		n := open(t, testbed.Redis(t).Addr(), nil)
		bystander, stopBystander := n.mustSubscribe(names[0])
		released, stop := n.mustSubscribe(names[1])
		for range 2 { // the second message shows that the first was passed on completely
			n.takeTurn(names[1])
			wantNotification(t, released, "after the release")
		}
		if len(bystander) > 0 {
			t.Errorf("a release of %s has woken the waiters of %s", names[1], names[0])
		}
		stop()
		stopBystander()
	}
}

func TestWaiterSendsFewRequests(t *testing.T) {
	t.Parallel()
	addr := testbed.Redis(t).Addr()
	// Without notifications, the first waiter begins with short pauses.
	for rule, limit := range map[string]int32{"+subscribe": 10, "-subscribe": 40} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			n := open(t, addr, nil)
			n.acquire(request("n"))
			o := &redis.Options{Addr: addr}
			newUser(t, addr, testbed.Name(t), "~*", "&*", "+@all", rule)(o)
			c := redis.NewClient(o)
			var polls atomic.Int32
			c.AddHook(hook(func(cmd redis.Cmder) {
				if cmd.Name() == "evalsha" && cmd.Args()[1] == acquireScript.Hash() {
					polls.Add(1)
				}
			}))
			redistest.WaiterSendsFewRequests(t, newClient(t, c, &n.opt), &polls, limit, maxWait)
		})
	}
}

// Neither a release nor a waiter that gives up makes the other waiters poll.
func TestReleaseNotifiesOneWaiter(t *testing.T) {
	t.Parallel()
	n := open(t, testbed.Redis(t).Addr(), nil)
	inbox := n.raw.Subscribe(t.Context(), n.inbox("n"))
	defer inbox.Close()
	if _, err := inbox.Receive(t.Context()); err != nil {
		t.Fatal(err)
	}
	holder := n.acquire(request("n"))
	var waiters []*lock
	for range 100 {
		waiters = append(waiters, n.join(request("n"), fresh))
	}
	n.release(waiters[50])
	n.release(holder)
	n.raw.Publish(t.Context(), n.inbox("n"), "end")
	for _, want := range []string{fmt.Sprintf("%s.1 %d n", waiters[0].Owner, n.value("n").Number), "end"} {
		if got, err := inbox.ReceiveMessage(t.Context()); err != nil || got.Payload != want {
			t.Fatalf("message %v (%v), want %q", got, err, want)
		}
	}
}

func TestPaceWithoutNotifications(t *testing.T) {
	addr := testbed.Redis(t).Addr()
	n := open(t, addr, nil, newUser(t, addr, "deaf", "~*", "&*", "+@all", "-subscribe"))
	n.acquire(request("n"))
	first, second := n.lock(request("n")), n.lock(request("n"))
	if pause := n.wantQueued(first); pause < heartbeat(ttl)/2 {
		t.Errorf("a waiter that can expect a notification polls after %v", pause)
	}
	if _, _, err := n.Subscribe(t.Context(), "n"); err == nil {
		t.Fatal("the user can subscribe")
	}
	n.wantQueued(second)
	if second.pace.ahead != 1 {
		t.Errorf("%d waiters are ahead of the second", second.pace.ahead)
	}
	second.pace.moved = time.Now().Add(-time.Minute)
	if pause := n.wantQueued(second); pause < heartbeat(ttl)/2 {
		t.Errorf("in a queue that stands still, a waiter polls after %v", pause)
	}
	n.release(first)
	if pause := n.wantQueued(second); pause > heartbeat(ttl)/4 {
		t.Errorf("a waiter that has just become the first polls after %v", pause)
	}
}

// BenchmarkHotName lets 8 clients take turns on one name, with and without notifications.
func BenchmarkHotName(b *testing.B) {
	addr := testbed.Redis(b).Addr()
	for _, rule := range []string{"+subscribe", "-subscribe"} {
		b.Run(rule, func(b *testing.B) {
			o := redis.Options{Addr: addr, ContextTimeoutEnabled: true}
			newUser(b, addr, "hot", "~*", "&*", "+@all", rule)(&o)
			name := testbed.Name(b)
			const clients = 8
			b.N = max(b.N, 10*clients) //nolint:staticcheck // with fewer cycles, the clients would hardly compete
			var cycles atomic.Int64
			var wg sync.WaitGroup
			for range clients {
				l := newClient(b, redis.NewClient(&o), nil, distlock.WithLogger(slog.New(slog.DiscardHandler)))
				wg.Go(func() {
					for cycles.Add(1) <= int64(b.N) {
						if err := distlock.Do(b.Context(), l, name, func(context.Context, *distlock.Lock) error { return nil }); err != nil {
							b.Error(err)
						}
					}
				})
			}
			wg.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "cycles/s")
		})
	}
}
