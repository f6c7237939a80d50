package conn

import (
	"context"
	"errors"
	"fmt"
	"time"

	"example.com/distlock/internal/batch"
	"example.com/distlock/internal/redisconn"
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

// Check runs before each request, and waits for Config.Probe until that has succeeded once. Requests wait for
// the same probe, since one for each would keep all connections to a distant node busy.
func (n *Node) Check(ctx context.Context) error {
	if n.server.Load() != nil {
		return nil
	}
	check := n.checks.Join(n.abandoned, n.timed(max(CheckTimeout, n.group.config.NodeTimeout), n.identify))
	select {
	case <-check.Done():
		return check.Err()
	case <-n.abandoned.Done():
		return batch.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// timed returns work for a task.Shared: it makes request within timeout, and records how soon n has answered.
func (n *Node) timed(timeout time.Duration, request func(context.Context) error) func() (struct{}, error) {
	return func() (struct{}, error) {
		ctx, cancel := context.WithTimeout(n.abandoned, timeout)
		defer cancel()
		sent := n.recordSend()
		err := request(ctx)
		n.recordSpeed(sent, err)
		return struct{}{}, err
	}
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
