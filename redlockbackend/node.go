package redlockbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/batch"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
)

// node is one of the independent servers.
type node struct {
	index     int
	name      string // "node 2 (127.0.0.1:6379)"
	addr      string // the same as name if c does not tell it
	c         redis.UniversalClient
	calls     *batch.Batcher[redisconn.Call, redisconn.Reply]
	silent    atomic.Bool            // the node did not answer the previous request in time
	slow      atomic.Bool            // it has answered its latest pipeline, but late
	runID     atomic.Pointer[string] // run_id of the server; nil until check has succeeded
	checking  *nodeCheck             // running or successful, or else nil; guarded by redlockDriver.mu
	probes    atomic.Int32           // renewals in flight that were sent while the node was silent
	starter   redisnode.QuarantineStarter
	listener  listener
	leftovers leftovers

	abandoned context.Context // ends if Close does not wait for the node; then check never succeeds
	abandon   context.CancelFunc
}

func (d *redlockDriver) newNode(i int, c redis.UniversalClient) *node {
	name := fmt.Sprintf("node %d", i+1)
	n := &node{index: i, name: name, addr: name, c: c}
	n.abandoned, n.abandon = context.WithCancel(context.Background())
	if o, ok := c.(interface{ Options() *redis.Options }); ok {
		n.addr = o.Options().Addr
		n.name += " (" + n.addr + ")"
	}
	// With one request in flight, a node that lags behind the majority catches up in one round trip. A
	// call waits behind it for at most Slow, unless many calls wait or many requests are unanswered.
	n.calls = batch.New(1, 256, func(ctx context.Context, calls []redisconn.Call) []redisconn.Reply {
		return d.roundTrip(ctx, n, calls)
	})
	n.calls.Slow = min(n.calls.Slow, d.minorityTimeout(0)/10) // the wait to be sent is part of the timeout
	n.calls.Pooled = true
	return n
}

var (
	errNoAnswer   = errors.New("no answer in time")
	errSameServer = errors.New("each node must be a separate server")
)

// run runs a script on n, and passes the reply to done, which must not block. Calls that are made
// at about the same time share a round trip.
func (n *node) run(deadline time.Time, c redisconn.Call, done func(redisconn.Reply)) {
	if err := n.calls.Go(deadline, c, done); err != nil {
		done(redisconn.Reply{Err: err})
	}
}

// roundTrip sends the calls that run has gathered.
func (d *redlockDriver) roundTrip(ctx context.Context, n *node, calls []redisconn.Call) []redisconn.Reply {
	if err := d.check(ctx, n); err != nil {
		return slices.Repeat([]redisconn.Reply{{Err: err}}, len(calls))
	}
	return n.runAll(ctx, calls...)
}

// runAll makes calls in one pipeline, and waits for the replies.
func (n *node) runAll(ctx context.Context, calls ...redisconn.Call) []redisconn.Reply {
	sent := time.Now()
	replies := redisconn.RunAll(ctx, n.c, calls, nil)
	n.answered(sent, replies[0].Err)
	return replies
}

// answered records the result of a request that was sent at sent.
func (n *node) answered(sent time.Time, err error) {
	n.slow.Store((err == nil || isAnswer(err)) && time.Since(sent) > defaultMinorityTimeout)
}

// isAnswer reports whether err shows that the server has answered.
func isAnswer(err error) bool {
	_, reply := errors.AsType[redis.Error](err)
	_, permanent := errors.AsType[*driver.PermanentError](err)
	_, quarantine := errors.AsType[*redisnode.QuarantineError](err)
	return reply || permanent || quarantine
}

// A nodeCheck is one call of probe.
type nodeCheck struct {
	began time.Time
	done  chan struct{}
	err   error // valid once done is closed
}

// check runs before each request to n, and waits for probe until that has succeeded once. Requests share
// a probe, since one for each would keep all connections to a distant node busy. It goes on when they
// give up, since it takes longer than a request.
func (d *redlockDriver) check(ctx context.Context, n *node) error {
	if n.runID.Load() != nil {
		return nil
	}
	c := d.startCheck(n)
	select {
	case <-c.done:
		return c.err
	case <-n.abandoned.Done():
		return batch.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startCheck starts probe in the background, unless it has begun less than staleCheck ago and has not failed.
func (d *redlockDriver) startCheck(n *node) *nodeCheck {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n.checking != nil && time.Since(n.checking.began) < staleCheck {
		return n.checking
	}
	c := &nodeCheck{began: time.Now(), done: make(chan struct{})}
	n.checking = c
	go func() {
		defer close(c.done)
		ctx, cancel := context.WithTimeout(n.abandoned, max(checkTimeout, d.opt.NodeTimeout))
		defer cancel()
		c.err = d.probe(ctx, n)
		d.mu.Lock()
		defer d.mu.Unlock()
		if c.err != nil && n.checking == c {
			n.checking = nil
		}
	}()
	return c
}

// probe fails if the server cannot be used, or if another node is the same server, which would then
// have two votes.
func (d *redlockDriver) probe(ctx context.Context, n *node) error {
	sent := time.Now()
	report, err := redisnode.Probe(ctx, n.c, d.layout, wire)
	if n.answered(sent, err); err != nil {
		return err
	}
	if d.quarantine > 0 {
		if err := redisnode.Observe(ctx, n.runAll, d.layout, 0); err != nil {
			return err
		}
	}
	if report.HasReplicas || n.addr == redisconn.FailoverAddr {
		report.Warnings = append(report.Warnings, replicaDanger+"; "+replicaFix)
	}
	for _, w := range report.Warnings {
		d.warn(fmt.Errorf("%s: %s", n.name, w))
	}
	id := report.RunID
	d.mu.Lock()
	defer d.mu.Unlock()
	if n.abandoned.Err() != nil {
		return batch.ErrClosed
	}
	for _, o := range d.nodes {
		if other := o.runID.Load(); o != n && other != nil && *other == id && id != "" {
			return &driver.PermanentError{Err: fmt.Errorf("%w, but %s has the same run_id, %.40s", errSameServer, o.name, id)}
		}
	}
	n.runID.Store(&id)
	return nil
}
