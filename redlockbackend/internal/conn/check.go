package conn

import (
	"context"
	"errors"
	"fmt"
	"time"

	"example.com/distlock/internal/lib/batch"
	"example.com/distlock/internal/lib/redisconn"
)

// CheckTimeout limits the check of a node. After staleCheck another may start, since its connection may be dead.
const CheckTimeout, staleCheck = 5 * time.Second, 1500 * time.Millisecond

// ErrSameServer reports that two nodes are one server, which would have two votes.
var ErrSameServer = errors.New("each node must be a separate server")

func sameServer(other *Node, runID string) error {
	return fmt.Errorf("%w, but %s has the same run_id, %.40s", ErrSameServer, other.Name, runID)
}

// A Server is what Config.Probe has learnt about a node.
type Server struct {
	RunID  string // empty if the server does not tell it
	Single bool   // it has all keys, and so is no proxy for several servers
}

// A check is one call of Config.Probe, or one PING.
type check struct {
	began time.Time
	done  chan struct{}
	err   error // valid once done is closed
}

// Check runs before each request, and waits for Config.Probe until that has succeeded once. Requests wait for
// the same probe, since one for each would keep all connections to a distant node busy. Unlike a task.Shared,
// it always goes on when they give up, since it takes longer than a request.
func (n *Node) Check(ctx context.Context) error {
	if n.server.Load() != nil {
		return nil
	}
	c := n.startCheck()
	select {
	case <-c.done:
		return c.err
	case <-n.abandoned.Done():
		return batch.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startCheck starts a check in the background, unless one has begun less than staleCheck ago and has not failed.
func (n *Node) startCheck() *check {
	g := n.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if n.checking != nil && time.Since(n.checking.began) < staleCheck {
		return n.checking
	}
	c := &check{began: n.recordSend(), done: make(chan struct{})}
	n.checking = c
	go func() {
		defer close(c.done)
		ctx, cancel := context.WithTimeout(n.abandoned, max(CheckTimeout, g.config.NodeTimeout))
		defer cancel()
		server, err := g.config.Probe(ctx, n)
		n.recordSpeed(c.began, err)
		g.mu.Lock()
		defer g.mu.Unlock()
		if err == nil {
			err = n.identify(server)
		}
		if c.err = err; err != nil && n.checking == c {
			n.checking = nil
		}
	}()
	return c
}

// identify opens n for requests, unless another node has the same run_id. The mutex of the Group is held.
func (n *Node) identify(s Server) error {
	if n.abandoned.Err() != nil {
		return batch.ErrClosed
	}
	for _, o := range n.group.Nodes {
		if other := o.server.Load(); o != n && other != nil && other.RunID == s.RunID && s.RunID != "" {
			return redisconn.Permanentf("%w", sameServer(o, s.RunID))
		}
	}
	n.server.Store(&s)
	return nil
}
