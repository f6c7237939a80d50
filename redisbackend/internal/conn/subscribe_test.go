package conn

import (
	"crypto/rand"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

// subscribe listens to a new channel. wantMessage publishes there until a message has arrived.
func subscribe(t *testing.T, c *Conn) (channel string, notified <-chan struct{}, wantMessage func()) {
	t.Helper()
	channel = testbed.Name(t)
	notified, stop, err := c.Subscribe(t.Context(), channel, func(string) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	return channel, notified, func() {
		t.Helper()
		text := rand.Text()
		eventually(t, "a message arrives", func() (arrived bool) {
			c.Client.Publish(t.Context(), channel, text)
			c.Latest(channel, func(message string) { arrived = message == text })
			return arrived
		})
	}
}

func TestServerEndsSubscription(t *testing.T) {
	c := open(t, redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()}))
	channel, notified, wantMessage := subscribe(t, c)
	c.subscriber.mu.Lock()
	ps := c.subscriber.conns[""].ps
	c.subscriber.mu.Unlock()
	if err := ps.Unsubscribe(t.Context(), channel); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the new subscription notifies the caller", func() bool { return len(notified) > 0 })
	wantMessage()
}

// The reply for an earlier caller may arrive before listen has run for the next one.
func TestLateReplyLeavesNoSubscription(t *testing.T) {
	c := open(t, redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()}))
	subscribe(t, c) // opens the connection
	n := c.subscriber
	for command, earlier := range map[string]func(*listener, string) error{"SUBSCRIBE": n.subscribe, "UNSUBSCRIBE": n.unsubscribe} {
		channel, next := testbed.Name(t), &subscription{}
		n.mu.Lock()
		n.subscriptions[channel] = map[*subscription]struct{}{next: {}}
		cn := n.conns[""]
		n.mu.Unlock()
		if err := earlier(cn, channel); err != nil {
			t.Fatal(err)
		}
		subscribe(t, c) // returns after that reply
		subscribe(t, c) // and after the reply to what the subscriber has sent in response
		n.remove(channel, next)
		eventually(t, "the subscription has ended after a late "+command, func() bool {
			listeners, err := c.Client.PubSubNumSub(t.Context(), channel).Result()
			return err == nil && listeners[channel] == 0
		})
	}
}

func TestSilentSubscriptionIsReplaced(t *testing.T) {
	proxy := testbed.Redis(t).Proxy(t)
	c := open(t, redis.NewClient(&redis.Options{Addr: proxy.Addr()}))
	c.subscriber.maxIdle = 250 * time.Millisecond
	_, notified, _ := subscribe(t, c)
	proxy.SwallowReplies(1) // the reply to the next ping, and all data after it
	eventually(t, "the new subscription notifies the caller", func() bool { return len(notified) > 0 })
}

func TestShortPubSubReplies(t *testing.T) {
	for _, kind := range []string{"subscribe", "message"} {
		var short atomic.Int32
		o := &redis.Options{Addr: testbed.Redis(t).Addr()}
		redistest.ShortenMessages(kind, &short)(o)
		c := open(t, redis.NewClient(o))
		channel, _, wantMessage := subscribe(t, c)
		short.Store(1)
		c.subscriber.listen(channel) // the server confirms the subscription again
		if wantMessage(); short.Load() > 0 {
			t.Errorf("no reply of the kind %s was spoiled", kind)
		}
	}
}
