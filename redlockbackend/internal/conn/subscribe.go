package conn

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/redisconn"
)

// A Subscriber receives the messages of all nodes. Its methods are called concurrently, and must not block.
type Subscriber interface {
	// Needs reports whether the subscription that begins with this channel is still in use.
	Needs(channel string) bool
	// Subscriptions returns the channels of each subscription that is in use.
	Subscriptions() [][]string
	// OnMessage is called for each message that n publishes.
	OnMessage(n *Node, channel, message string)
	// OnSubscribed is called if a node confirms a channel after Subscribe has returned, and after each
	// reconnection. Earlier messages may have been missed.
	OnSubscribed(channel string)
}

const pingAfter = 3 * time.Second // without a message, so that TCP notices a connection that is gone

// reconnectBackoff has the pauses between attempts to reach a node that is down.
var reconnectBackoff = task.Backoff{First: 100 * time.Millisecond, Max: time.Second, Factor: 2}

// A listener is the connection for all subscriptions on one node. It is open while there is at least one. If
// the connection breaks, go-redis replaces it. redisbackend cannot rely on that in a Cluster, and so has
// its own subscriber.
//
// Any method of a PubSub may dial, and so take seconds. Therefore goroutines must not queue for it without a limit.
type listener struct {
	pruneDue      atomic.Bool // a call of prune has yet to look at the channels
	resubscribing atomic.Bool

	busy     chan struct{} // a mutex for the fields below, whose waiters can give up
	ps       *redis.PubSub
	channels map[string][]string // of each subscription, by its first channel
}

// Subscribe subscribes to all channels with one command, unless n has this subscription already.
func (n *Node) Subscribe(ctx context.Context, channels ...string) error {
	l, first := &n.listener, channels[0]
	select {
	case l.busy <- struct{}{}:
		defer func() { <-l.busy }()
	case <-ctx.Done():
		return ctx.Err()
	}
	switch {
	case l.channels[first] != nil, !n.group.config.Subscriber.Needs(first), ctx.Err() != nil:
		return ctx.Err()
	case l.ps != nil:
		l.channels[first] = channels // even after an error, go-redis subscribes when it reconnects
		return l.ps.Subscribe(ctx, channels...)
	}
	ps := n.Client.Subscribe(ctx, channels...)
	msg, err := redisconn.Receive(ctx, ps, 0) // only this reports a refusal
	if _, confirmed := msg.(*redis.Subscription); !confirmed {
		_ = ps.Close()
		return cmp.Or(err, redisconn.Unexpected(msg))
	}
	l.ps, l.channels = ps, map[string][]string{first: channels}
	go n.listen(ps, n.group.config.Subscriber)
	return nil
}

// resubscribe makes the subscriptions that n has missed during an outage, in the background. Otherwise a name that
// always has waiters would lose its notifications when the next node fails.
func (n *Node) resubscribe() {
	if n.listener.resubscribing.Swap(true) {
		return
	}
	n.group.Go(func() {
		defer n.listener.resubscribing.Store(false)
		ctx, cancel := context.WithTimeout(n.abandoned, CheckTimeout)
		defer cancel()
		for _, channels := range n.group.config.Subscriber.Subscriptions() {
			if n.Check(ctx) != nil || n.Subscribe(ctx, channels...) != nil {
				return // waiters also poll
			}
		}
	})
}

// listen passes the messages of ps to s until ps is closed.
func (n *Node) listen(ps *redis.PubSub, s Subscriber) {
	for pause := time.Duration(0); ; {
		msg, err := redisconn.Receive(context.Background(), ps, pingAfter)
		if errors.Is(err, redis.ErrClosed) {
			return
		}
		if err == nil {
			pause = 0
		} else if task.Sleep(n.abandoned, task.About(pause)) {
			pause = reconnectBackoff.Next(pause)
		} else {
			return
		}
		switch msg := msg.(type) {
		case *redis.Message:
			s.OnMessage(n, msg.Channel, msg.Payload)
		case *redis.Subscription:
			s.OnSubscribed(msg.Channel)
		}
	}
}

// Unsubscribe ends the subscriptions that the Subscriber no longer needs, in the background.
func (g *Group) Unsubscribe() {
	for _, n := range g.Nodes {
		if !n.listener.pruneDue.Swap(true) {
			g.Go(func() { n.listener.prune(g.config.Subscriber) })
		}
	}
}

func (l *listener) prune(s Subscriber) {
	l.busy <- struct{}{}
	defer func() { <-l.busy }()
	l.pruneDue.Store(false)
	var unused []string
	for first, channels := range l.channels {
		if !s.Needs(first) {
			delete(l.channels, first)
			unused = append(unused, channels...)
		}
	}
	switch {
	case len(unused) == 0:
	case len(l.channels) == 0:
		_ = l.ps.Close()
		l.ps = nil
	default:
		_ = l.ps.Unsubscribe(context.Background(), unused...)
	}
}
