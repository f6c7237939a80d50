package redisconn_test

import (
	"context"
	"crypto/rand"
	"net"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
)

var soon = expect.Within(30*time.Second, 5*time.Millisecond)

// A recorder is a Handler that keeps the latest message, and counts the gaps.
type recorder struct {
	latest atomic.Value
	gaps   atomic.Int32
}

func (r *recorder) OnMessage(_, text string) { r.latest.Store(text) }
func (r *recorder) OnGap(string)             { r.gaps.Add(1) }

type testSubscriber struct {
	*redisconn.Subscriber[*recorder]
	t     *testing.T
	admin *redis.Client
	keep  *atomic.Bool // the result of KeepOpen
}

// subscriberFor returns a Subscriber that connects with o to server, perhaps through a proxy.
func subscriberFor(t *testing.T, server string, o *redis.Options) testSubscriber {
	client, admin := redis.NewClient(o), redis.NewClient(&redis.Options{Addr: server})
	keep := new(atomic.Bool)
	s := redisconn.NewSubscriber[*recorder](redisconn.SubscriberConfig{Client: client, KeepOpen: keep.Load})
	t.Cleanup(func() {
		s.Close()
		client.Close()
		admin.Close()
	})
	return testSubscriber{s, t, admin, keep}
}

func (s testSubscriber) listen(channel string) (*recorder, *redisconn.Subscription[*recorder]) {
	s.t.Helper()
	r := new(recorder)
	sub := s.Subscribe(s.t.Context(), r, channel)
	expect.NoError(s.t, sub.Wait(s.t.Context()))
	return r, sub
}

// wantMessage publishes on a channel until r has got a message.
func (s testSubscriber) wantMessage(channel string, r *recorder) {
	s.t.Helper()
	text := rand.Text()
	soon(s.t, "a message arrives", func() bool {
		s.admin.Publish(s.t.Context(), channel, text)
		return r.latest.Load() == text
	})
}

func (s testSubscriber) wantGap(r *recorder) {
	s.t.Helper()
	soon(s.t, "the handler learns of a gap", func() bool { return r.gaps.Load() > 0 })
}

func (s testSubscriber) wantNoListener(channel string) {
	s.t.Helper()
	soon(s.t, "the channel has no listener", func() bool {
		listeners, err := s.admin.PubSubNumSub(s.t.Context(), channel).Result()
		return err == nil && listeners[channel] == 0
	})
}

// keepConns makes the clients of o send their connections to the result.
func keepConns(o *redis.Options) chan net.Conn {
	conns := make(chan net.Conn, 1000)
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err == nil {
			conns <- conn
		}
		return conn, err
	}
	return conns
}

// A Cluster does that when a slot moves.
func TestServerEndsSubscription(t *testing.T) {
	o := &redis.Options{Addr: testbed.Redis(t).Addr()}
	conns := keepConns(o)
	s, channel := subscriberFor(t, o.Addr, o), testbed.Name(t)
	r, _ := s.listen(channel)
	_, err := (<-conns).Write([]byte("UNSUBSCRIBE\r\n"))
	expect.NoError(t, err)
	s.wantGap(r)
	s.wantMessage(channel, r)
}

// The replies for earlier callers arrive while later ones subscribe and stop.
func TestLateReplyLeavesNoSubscription(t *testing.T) {
	o := &redis.Options{Addr: testbed.Redis(t).Addr()}
	s, channel := subscriberFor(t, o.Addr, o), testbed.Name(t)
	s.listen(channel + "-kept") // keeps the connection open
	for i := range 200 {
		sub := s.Subscribe(t.Context(), new(recorder), channel)
		time.Sleep(time.Duration(i) * time.Microsecond)
		sub.Stop()
	}
	r, sub := s.listen(channel)
	s.wantMessage(channel, r)
	sub.Stop()
	for i := range 2 { // after the replies to all earlier commands, and to those that these have caused
		s.listen(channel + strconv.Itoa(i))
	}
	s.wantNoListener(channel)
}

func TestSilentSubscriptionIsReplaced(t *testing.T) {
	server := testbed.Redis(t)
	proxy := server.Proxy(t)
	s := subscriberFor(t, server.Addr(), &redis.Options{Addr: proxy.Addr()})
	s.SetMaxIdle(250 * time.Millisecond)
	r, _ := s.listen(testbed.Name(t))
	proxy.SwallowReplies(1) // the reply to the next ping, and all data after it
	s.wantGap(r)
}

func TestShortPubSubReplies(t *testing.T) {
	for _, kind := range []string{"subscribe", "message"} {
		var short atomic.Int32
		o := &redis.Options{Addr: testbed.Redis(t).Addr()}
		redistest.ShortenMessages(kind, &short)(o)
		s, channel := subscriberFor(t, o.Addr, o), testbed.Name(t)
		r, _ := s.listen(channel)
		short.Store(1)
		_ = s.Subscribe(t.Context(), new(recorder), channel+"-other").Wait(t.Context()) // its confirmation may be spoiled
		s.wantMessage(channel, r)
		if short.Load() > 0 {
			t.Errorf("no reply of the kind %s was spoiled", kind)
		}
	}
}

func TestLostSubscriptionCostsOneConnection(t *testing.T) {
	server := testbed.Redis(t)
	proxy := server.Proxy(t)
	o := &redis.Options{Addr: proxy.Addr()}
	conns := keepConns(o)
	s, channel := subscriberFor(t, server.Addr(), o), testbed.Name(t)
	r, _ := s.listen(channel)
	time.Sleep(redisconn.SteadyAge + 100*time.Millisecond)
	proxy.Reset()
	s.wantGap(r)
	s.wantMessage(channel, r)
	if len(conns) != 2 {
		t.Errorf("%d connections, want the first and its replacement", len(conns))
	}
}

func TestConnectionStaysOnlyWhileItIsWanted(t *testing.T) {
	server := testbed.Redis(t)
	proxy := server.Proxy(t)
	o := &redis.Options{Addr: proxy.Addr()}
	conns := keepConns(o)
	s, channel := subscriberFor(t, server.Addr(), o), testbed.Name(t)
	s.keep.Store(true)
	s.SetMaxIdle(time.Second)
	for range 2 {
		_, sub := s.listen(channel)
		sub.Stop()
	}
	if len(conns) != 1 {
		t.Errorf("two subscriptions in a row have opened %d connections, want 1", len(conns))
	}
	s.keep.Store(false)
	soon(t, "the connection is closed", func() bool { return proxy.Stats().Open == 0 })
}

// Each subscription begins after the connection of the one before has failed.
func TestFailedSubscriptionsShareTheirRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dials atomic.Int32
		client := redis.NewClient(&redis.Options{Dialer: func(context.Context, string, string) (net.Conn, error) {
			dials.Add(1)
			return nil, syscall.ECONNREFUSED
		}})
		defer client.Close()
		s := redisconn.NewSubscriber[*recorder](redisconn.SubscriberConfig{Client: client})
		defer s.Close()
		for i := range 200 {
			if err := s.Subscribe(t.Context(), new(recorder), strconv.Itoa(i)).Wait(t.Context()); err == nil {
				t.Fatal("a subscription has succeeded without a server")
			}
		}
		dials.Store(0)
		time.Sleep(time.Minute)
		if n := dials.Load(); n < 30 || n > 120 {
			t.Errorf("%d dials in a minute, want about one a second", n)
		}
	})
}
