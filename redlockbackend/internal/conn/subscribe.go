package conn

import (
	"context"
	"time"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
)

// A Subscription listens to the same channels on all nodes. A node that is down gets it when it returns. Otherwise a name
// that always has waiters would lose its notifications when the next node fails.
type Subscription struct {
	group   *Group
	onNodes []*redisconn.Subscription[redisconn.Handler]
}

// newSubscriber returns a Subscriber whose connections wait for n as requests do.
func (n *Node) newSubscriber() *redisconn.Subscriber[redisconn.Handler] {
	return redisconn.NewSubscriber[redisconn.Handler](redisconn.SubscriberConfig{
		Client: n.Client,
		Ready:  func(ctx context.Context) error { return n.whenReady(ctx, false, func() error { return nil }) },
	})
}

// Subscribe passes the messages of each node to its handler, until Stop is called. It does not wait for the nodes.
func (g *Group) Subscribe(ctx context.Context, handlerFor func(*Node) redisconn.Handler, channels ...string) *Subscription {
	s := &Subscription{group: g}
	for _, n := range g.Nodes {
		s.onNodes = append(s.onNodes, n.subscriber.Subscribe(ctx, handlerFor(n), channels...))
	}
	return s
}

// Confirmations returns the Round in which the nodes confirm s. Call it once.
func (s *Subscription) Confirmations() *Round[bool] {
	return NewRound(s.group, func(n *Node, deadline time.Time, done func(bool, error)) {
		go func() {
			ctx, cancel := context.WithDeadline(context.Background(), deadline)
			defer cancel()
			onNode := s.onNodes[n.Index]
			err := onNode.Wait(ctx)
			if redisconn.Permanent(err) || task.IsPermanent(err) { // each further try would only cost the node a login
				onNode.Stop()
			}
			done(true, err)
		}()
	})
}

// Stop ends s. It does not wait for the nodes, and may be called again.
func (s *Subscription) Stop() {
	for _, onNode := range s.onNodes {
		onNode.Stop()
	}
}
