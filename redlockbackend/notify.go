package redlockbackend

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/redisconn"
)

// Subscribe listens for releases of name. All subscriptions share one connection to each
// node.
func (d *redlockDriver) Subscribe(ctx context.Context, name string) (<-chan struct{}, func(), error) {
	s := &subscription{name: name, released: make(chan struct{}, 1), published: make(map[string]int)}
	channel := d.layout.Hints(name)
	d.subscriptions.add(channel, s)
	stop := sync.OnceFunc(func() {
		d.subscriptions.remove(channel, s)
		for _, n := range d.nodes {
			d.start(func() { d.unsubscribe(n) })
		}
	})
	listening := 0
	failed := ask(ctx, d, d.nodes, d.longTimeout(), func(ctx context.Context, n *node) (struct{}, error) {
		return struct{}{}, d.subscribe(ctx, n, name)
	}, func(*node, struct{}) bool {
		listening++
		return listening == d.quorum
	})
	if listening < d.quorum {
		stop()
		return nil, nil, d.noQuorum("subscribe", listening, 0, failed)
	}
	return s.released, stop, nil
}

// listener is the connection on which a node announces releases. It is open while at least
// one channel is subscribed. If the connection breaks, go-redis replaces it.
type listener struct {
	mu       sync.Mutex
	ps       *redis.PubSub
	channels map[string][]string // all channels of a bucket, by its channel of hints
}

// subscribe listens on n to the channels of the bucket of name. One command subscribes to them all,
// so that release.lua never counts this client as one without an inbox.
func (d *redlockDriver) subscribe(ctx context.Context, n *node, name string) error {
	channel := d.layout.Hints(name)
	channels := []string{channel, d.inboxes(name), d.layout.Inbox(name, d.id)}
	l := &n.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.channels[channel] != nil, !d.subscriptions.need(channel), ctx.Err() != nil:
		return ctx.Err()
	case l.ps != nil:
		// The node confirms the subscription later, and releases before that may be missed.
		// onSubscribed handles that.
		l.channels[channel] = channels // even after an error, go-redis subscribes when it reconnects
		return l.ps.Subscribe(ctx, channels...)
	}
	ps := n.c.Subscribe(ctx, channels...)
	msg, err := redisconn.Receive(ctx, ps, 0) // only this reports a refusal
	if _, confirmed := msg.(*redis.Subscription); !confirmed {
		_ = ps.Close()
		return cmp.Or(err, redisconn.Unexpected(msg))
	}
	l.ps, l.channels = ps, map[string][]string{channel: channels}
	go d.listen(n, ps)
	return nil
}

// unsubscribe ends the subscriptions on n that nobody needs any more. After the last one, it
// closes the connection.
func (d *redlockDriver) unsubscribe(n *node) {
	l := &n.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	for channel, channels := range l.channels {
		if !d.subscriptions.need(channel) {
			delete(l.channels, channel)
			_ = l.ps.Unsubscribe(context.Background(), channels...)
		}
	}
	if len(l.channels) == 0 && l.ps != nil {
		_ = l.ps.Close()
		l.ps = nil
	}
}

// subscriptions contains the subscriptions of one driver by channel. All names in a bucket
// share a channel.
type subscriptions struct {
	mu        sync.Mutex
	byChannel map[string]map[*subscription]bool
}

type subscription struct {
	name      string
	released  chan struct{}
	published map[string]int // number of nodes that have published a release, by owner
	confirmed int            // confirmations from nodes, including those after reconnections
	latest    string         // owner of the latest release that a majority has published
	gate      gate
	waiter    string // owner of the latest poll
	woken     wakeUp // since that poll
}

func (s *subscriptions) add(channel string, sub *subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byChannel == nil {
		s.byChannel = make(map[string]map[*subscription]bool)
	}
	if s.byChannel[channel] == nil {
		s.byChannel[channel] = make(map[*subscription]bool)
	}
	s.byChannel[channel][sub] = true
}

func (s *subscriptions) remove(channel string, sub *subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if delete(s.byChannel[channel], sub); len(s.byChannel[channel]) == 0 {
		delete(s.byChannel, channel)
	}
}

func (s *subscriptions) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.byChannel)
}

func (s *subscriptions) need(channel string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byChannel[channel] != nil
}

const (
	pingAfter      = 3 * time.Second        // without a message, so that TCP notices a connection that is gone
	reconnectPause = 100 * time.Millisecond // between attempts to reach a node that is down
)

// listen handles the messages of one node until ps is closed.
func (d *redlockDriver) listen(n *node, ps *redis.PubSub) {
	s := &d.subscriptions
	for failing := false; ; {
		msg, err := redisconn.Receive(context.Background(), ps, pingAfter)
		if errors.Is(err, redis.ErrClosed) {
			return
		}
		if err != nil && failing {
			time.Sleep(reconnectPause)
		}
		failing = err != nil
		s.mu.Lock()
		switch msg := msg.(type) {
		case *redis.Message:
			owner, name, _ := strings.Cut(msg.Payload, " ")
			hints := d.layout.Hints(name)
			for sub := range s.byChannel[hints] {
				switch {
				case sub.name != name:
				case msg.Channel == hints:
					sub.onRelease(n, owner, d.quorum)
				default:
					sub.onTurn(owner)
				}
			}
		case *redis.Subscription:
			for sub := range s.byChannel[msg.Channel] {
				sub.onSubscribed(d.quorum)
			}
		}
		s.mu.Unlock()
	}
}

// onRelease is called for each node that publishes the release of a lock by owner. It
// notifies the waiter when a majority of the nodes has done so. Before that, an attempt would
// fail, since the other nodes still have the lock.
//
// If the gate is later than the majority, it may have refused the waiter. So onRelease notifies
// the waiter again.
func (s *subscription) onRelease(n *node, owner string, quorum int) {
	owner, isGate := strings.CutSuffix(owner, gateSuffix)
	if n == s.gate.node && owner == s.latest {
		s.wake(wokenWithAll)
	}
	if isGate {
		s.gate = gate{n, time.Now()}
	}
	if s.published[owner]++; s.published[owner] == quorum {
		clear(s.published) // older releases no longer matter
		s.latest = owner
		s.wake(wokenWithAll)
	}
}

// onTurn is called for each node that wakes owner as the first in its queue. One node is enough,
// since the owner may have no other place. If the release has not reached the other nodes yet, they
// refuse the owner, and wake it again.
func (s *subscription) onTurn(owner string) {
	if owner == s.waiter {
		clear(s.published) // older releases no longer matter
		s.wake(wokenAlone)
	}
}

// onSubscribed is called for each node that confirms a subscription. Releases may have been
// missed before that. So the waiter is notified after a majority of confirmations. If other
// nodes are down, a few new connections can be enough to miss a release. Then the waiter
// notices the release when it polls.
func (s *subscription) onSubscribed(quorum int) {
	if s.confirmed++; s.confirmed%quorum == 0 {
		s.notify()
	}
}

func (s *subscription) wake(how wakeUp) {
	s.woken = max(s.woken, how)
	s.notify()
}

func (s *subscription) notify() {
	select {
	case s.released <- struct{}{}:
	default:
	}
}
