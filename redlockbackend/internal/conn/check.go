package conn

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/lib/batch"
	"example.com/distlock/internal/lib/redisconn"
)

// CheckTimeout limits the check of a node. After staleCheck another may start, since its connection may be dead.
const CheckTimeout, staleCheck = 5 * time.Second, 1500 * time.Millisecond

// ErrSameServer reports that two nodes are one server, which would have two votes.
var ErrSameServer = errors.New("each node must be a separate server")

func sameServer(other *Node, runID string) error {
	return fmt.Errorf("%w, but %s has the same run_id, %.40s; correct the URL, DNS entry or proxy, and restart the program", ErrSameServer, other.Name, runID)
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
	c := n.share(&n.checking, staleCheck, max(CheckTimeout, n.group.config.NodeTimeout), n.identify)
	select {
	case <-c.done:
		return c.err
	case <-n.abandoned.Done():
		return batch.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// share returns the running check, unless it is stale or there is none. Then it starts request in the background.
func (n *Node) share(running *atomic.Pointer[check], stale, timeout time.Duration, request func(context.Context) error) *check {
	n.group.mu.Lock()
	defer n.group.mu.Unlock()
	if c := running.Load(); c != nil && time.Since(c.began) < stale {
		return c
	}
	c := &check{began: n.recordSend(), done: make(chan struct{})}
	running.Store(c)
	go func() {
		defer close(c.done)
		ctx, cancel := context.WithTimeout(n.abandoned, timeout)
		defer cancel()
		c.err = request(ctx)
		n.recordSpeed(c.began, c.err)
		running.CompareAndSwap(c, nil)
	}()
	return c
}

// identify probes n, and opens it for requests unless another node has the same run_id.
func (n *Node) identify(ctx context.Context) error {
	s, err := n.group.config.Probe(ctx, n)
	if err != nil {
		return err
	}
	n.group.mu.Lock()
	defer n.group.mu.Unlock()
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
