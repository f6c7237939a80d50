package conn

import (
	"context"

	"example.com/distlock/internal/redisconn"
)

// A waiter turns the messages of a subscription into notifications.
type waiter struct {
	wants    func(message string) bool
	notified chan struct{} // buffered: one notification is enough
	latest   string        // of the messages that it wants; guarded by the Subscriber
}

func (w *waiter) OnMessage(_, text string) {
	if w.wants(text) {
		w.latest = text
		w.notify()
	}
}

func (w *waiter) OnGap(string) { w.notify() }

func (w *waiter) notify() {
	select {
	case w.notified <- struct{}{}:
	default:
	}
}

func (c *Conn) newSubscriber() *redisconn.Subscriber[*waiter] {
	config := redisconn.SubscriberConfig{
		Client:   c.Client,
		KeepOpen: func() bool { return c.KeepListening != nil && c.KeepListening() },
	}
	if c.shards != nil {
		config.Shards = c.shards
	}
	return redisconn.NewSubscriber[*waiter](config)
}

// Subscribe listens to a channel until stop is called. It sends a notification after each message that
// the caller wants, and whenever one may have been missed.
func (c *Conn) Subscribe(ctx context.Context, channel string, wants func(message string) bool) (_ <-chan struct{}, stop func(), _ error) {
	w := &waiter{wants: wants, notified: make(chan struct{}, 1)}
	subscription := c.subscriber.Subscribe(ctx, w, channel)
	err := subscription.Wait(ctx)
	c.unsubscribed.Store(err != nil)
	if err != nil {
		subscription.Stop()
		return nil, nil, c.Failure(err)
	}
	return w.notified, subscription.Stop, nil
}

// Latest calls f with the latest message that each subscription to a channel has wanted.
func (c *Conn) Latest(channel string, f func(message string)) {
	c.subscriber.Handlers(channel, func(w *waiter) { f(w.latest) })
}

// Unsubscribed reports whether the latest Subscribe has failed.
func (c *Conn) Unsubscribed() bool { return c.unsubscribed.Load() }

// LeaveOldPrimaries makes the subscriptions move to a new primary.
func (c *Conn) LeaveOldPrimaries() { c.subscriber.LeaveOldPrimaries() }
