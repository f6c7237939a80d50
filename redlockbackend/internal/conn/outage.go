package conn

import (
	"context"
	"time"

	"example.com/distlock/internal/batch"
)

// Each request to a node that does not answer costs a new connection, which go-redis keeps dialing after the request
// has ended. When the node returns, a fleet would greet it with a full pool from each Client.
//
// So while a majority works without it, such a node is suspended. Its requests wait for one shared PING, and then go one
// after another. They do not fail before that PING does, or before their deadlines, since the node may be needed at any moment.
const (
	overdueAfter = 4 * SlowAnswer   // too short a time would only cost a PING
	reviewPause  = SlowAnswer       // how often a waiting request asks whether it must still wait
	pingTimeout  = 30 * time.Second // longer than go-redis dials, so that the dials of two PINGs do not overlap
)

// recordSend is called before each pipeline, and returns the time for recordSpeed.
func (n *Node) recordSend() time.Time {
	now := time.Now()
	n.unansweredSince.CompareAndSwap(nil, &now)
	return now
}

// overdue reports whether n was asked a while ago, and has answered nothing since.
func (n *Node) overdue() bool {
	since := n.unansweredSince.Load()
	return since != nil && time.Since(*since) > overdueAfter
}

// dispensable reports whether a majority answers without n.
func (n *Node) dispensable() bool {
	working := 0
	for _, o := range n.group.Nodes {
		if o != n && o.server.Load() != nil && !o.overdue() {
			working++
		}
	}
	return working >= n.group.Quorum()
}

// suspended reports whether requests to n must wait. They may use up its idle connections first. If a firewall has
// dropped these, PINGs would need a timeout for each.
func (n *Node) suspended() bool {
	return n.overdue() && n.dispensable() && n.Client.PoolStats().IdleConns == 0
}

// whenReady calls request once n has passed Check. Unless the request is urgent, it also waits while n is suspended.
func (n *Node) whenReady(ctx context.Context, urgent bool, request func() error) error {
	if !urgent && n.suspended() {
		done, err := n.awaitReturn(ctx)
		if err != nil {
			return err
		}
		defer done()
	}
	if err := n.Check(ctx); err != nil {
		return err
	}
	return request()
}

// awaitReturn waits until n answers and the caller has its turn, or until n is needed. Call done after the request.
func (n *Node) awaitReturn(ctx context.Context) (done func(), err error) {
	review := time.NewTicker(reviewPause)
	defer review.Stop()
	ping := n.pings.Join(n.abandoned, n.timed(pingTimeout, func(ctx context.Context) error { return n.Client.Ping(ctx).Err() }))
	pinged := ping.Done()
	for n.dispensable() {
		turn := n.turn
		if n.suspended() {
			turn = nil
		}
		select {
		case turn <- struct{}{}:
			return func() { <-turn }, nil
		case <-pinged:
			if !answered(ping.Err()) && n.overdue() {
				return nil, ping.Err()
			}
			pinged = nil // the request now waits for its turn
		case <-review.C:
		case <-n.abandoned.Done():
			return nil, batch.ErrClosed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return func() {}, nil
}
