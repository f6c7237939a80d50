package redisbackend

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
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

func TestNotificationOfRelease(t *testing.T) {
	waiter := open(t, testbed.Redis(t).Addr(), nil)
	other := sameBucket("n")
	otherReleased, stopOther := waiter.mustSubscribe(other)
	defer stopOther()
	released, stop := waiter.mustSubscribe("n")
	defer stop()
	wantNotification(t, otherReleased, "when the channel was subscribed a second time")

	waiter.takeTurn("n")
	wantNotification(t, released, "after the release")
	if len(otherReleased) != 0 {
		t.Error("waiters for another name in the bucket were notified")
	}
	waiter.takeTurn(other)
	wantNotification(t, otherReleased, "after the release of the other name")
	if len(released) != 0 {
		t.Error("waiters for the first name were notified of the second name's release")
	}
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

// If the server ends a subscription that is still in use, the driver subscribes again.
func TestUnexpectedUnsubscribe(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	released, stop := n.mustSubscribe("n")
	defer stop()
	n.notifier.mu.Lock()
	ps := n.notifier.conns[""].ps
	n.notifier.mu.Unlock()
	if err := ps.Unsubscribe(t.Context(), n.inbox("n")); err != nil {
		t.Fatal(err)
	}
	wantNotification(t, released, "when the channel was subscribed again")
	n.takeTurn("n")
	wantNotification(t, released, "at the release")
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

// If a connection goes silent without an error, the driver replaces it and notifies waiters.
func TestNotificationAfterSilentConnection(t *testing.T) {
	proxy := testbed.Redis(t).Proxy(t)
	n := open(t, proxy.Addr(), nil, shortTimeout)
	n.notifier.maxIdle = 50 * time.Millisecond
	released, stop := n.mustSubscribe("n")
	defer stop()
	proxy.SwallowReplies(1) // the reply to the next ping, and all data after it
	wantNotification(t, released, "after a connection went silent")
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

// The server accepts connections but does not reply.
func TestSubscribeOnSilentServer(t *testing.T) {
	t.Parallel()
	proxy := testbed.Redis(t).Proxy(t)
	n := open(t, proxy.Addr(), nil, func(o *redis.Options) { o.ContextTimeoutEnabled = true })
	proxy.Cut()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	began := time.Now()
	_, _, err := n.Subscribe(ctx, "n")
	if d := time.Since(began); d > time.Second {
		t.Errorf("Subscribe returned %v after the end of its context: %v", d, err)
	}
}

// maxConnections is the maximum number of connections that a notifier may open in an outage
// of 5 s. With the shortest possible pauses it makes 14 tries, with two connections each.
const maxConnections = 28

// While the server refuses connections, the notifier must pause between its tries.
func TestReconnectRate(t *testing.T) {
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

// If the server closes each connection soon, the notifier must pause before the next one.
// Otherwise waiters would be notified, and poll, all the time.
func TestServerClosesSubscriptions(t *testing.T) {
	t.Parallel()
	c := redis.NewClient(&redis.Options{Addr: testbed.Redis(t, testbed.Own()).Addr()})
	defer c.Close()
	n := newNotifier(c, nil)
	defer n.close()
	released, stop, err := (&redisDriver{notifier: n}).Subscribe(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	notified := 0
	for end := time.Now().Add(4 * time.Second); time.Now().Before(end); {
		if err := c.Do(t.Context(), "CLIENT", "KILL", "TYPE", "pubsub").Err(); err != nil {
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
