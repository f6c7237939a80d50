// Package conn talks to a group of independent Redis servers, called nodes. It knows nothing of locks.
//
// A [Round] sends one request to all nodes, and decides how long each answer is worth waiting for. A [Node]
// checks its server before the first request, batches calls, and keeps a connection for subscriptions. Requests
// go on when their caller has enough answers, so the [Group] waits for them when it closes. [Voters] keeps a
// server that two addresses lead to from counting twice.
package conn

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/task"
)

// Config configures New. Only NodeTimeout is optional.
type Config struct {
	NodeTimeout time.Duration // replaces the default timeouts for a majority and a minority

	// Probe fails if a node cannot be used. A node gets no other request until Probe has succeeded once.
	Probe func(context.Context, *Node) (Server, error)
	// OnSuccess is called whenever the request of a Round succeeds on a node. It must not block.
	OnSuccess func(*Node)
	// Warn is called the first time that a node is found to lead to the server of another.
	Warn func(error)
}

// A Group is a fixed set of nodes.
type Group struct {
	Nodes        []*Node
	task.Tracker // of the requests that Close waits for

	config     Config
	waitForAll atomic.Bool
	mu         sync.Mutex // guards the checks of the nodes
}

// New returns a Group with a node for each client. It sends no request.
func New(clients []redis.UniversalClient, config Config) *Group {
	g := &Group{config: config}
	for i, c := range clients {
		g.Nodes = append(g.Nodes, newNode(g, i, c))
	}
	return g
}

// Quorum returns the size of the smallest majority. Any two majorities share a node.
func (g *Group) Quorum() int { return len(g.Nodes)/2 + 1 }

// Spare returns how many nodes a majority can do without.
func (g *Group) Spare() int { return len(g.Nodes) - g.Quorum() }

// Waiting for a majority costs nothing, since the caller could not go on without it. Waiting for
// the other nodes delays the caller, and others who want the nodes that it has got. So by default
// the two have different limits. Config.NodeTimeout sets both. One short limit would shut out distant
// nodes, and on a busy machine each timeout would cost a new connection.
const (
	defaultMajorityTimeout = 3 * time.Second       // a new connection takes up to ten round trips
	SlowAnswer             = 50 * time.Millisecond // a node that takes longer is slow
)

// MajorityTimeout limits the wait for a majority.
func (g *Group) MajorityTimeout() time.Duration {
	return cmp.Or(g.config.NodeTimeout, defaultMajorityTimeout)
}

// MinorityTimeout limits the wait for the other nodes, after a majority has answered in the time took.
func (g *Group) MinorityTimeout(took time.Duration) time.Duration {
	return cmp.Or(g.config.NodeTimeout, max(SlowAnswer, took/2))
}

// LongTimeout limits the wait for a majority in operations that need not fail quickly.
func (g *Group) LongTimeout() time.Duration { return max(g.MajorityTimeout(), time.Second) }

// CloseWaitsForAll makes Close also wait for nodes that have never passed the check.
func (g *Group) CloseWaitsForAll() { g.waitForAll.Store(true) }

// Close waits for requests that are still running, since the program may close its Redis clients next. It
// waits for a second, or for NodeTimeout if that is longer.
//
// The requests to a node that has never passed the check fail at once, since they have nothing to undo there.
// Any other node may be slow rather than dead.
func (g *Group) Close(ctx context.Context) error {
	g.mu.Lock()
	for _, n := range g.Nodes {
		g.Go(n.subscriber.Close) // it waits for a dial that may hang
		if n.server.Load() == nil && !g.waitForAll.Load() {
			n.abandon()
		}
		defer n.calls.Close()
		defer n.abandon() // ends a check that no request waits for
	}
	g.mu.Unlock()
	select {
	case <-g.Idle():
	case <-time.After(max(g.config.NodeTimeout, time.Second)):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}
