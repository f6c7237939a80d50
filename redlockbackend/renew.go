package redlockbackend

import (
	"context"
	"slices"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
)

func (l *lock) Renew(ctx context.Context) error { return l.d.RenewAll(ctx, []driver.Lock{l})[0] }

// RenewAll extends the locks on all nodes, with one pipeline for each node. A lock is renewed
// if a majority of the nodes still has it. It is lost if too few nodes for a majority can
// still have it.
//
// RenewAll returns as soon as all locks are renewed. The rest happens in the background:
// slower nodes extend the locks, and nodes that have lost a lock get it back.
func (d *redlockDriver) RenewAll(ctx context.Context, locks []driver.Lock) []error {
	results := make(chan []error, 1)
	background, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, func() { cancel(ctx.Err()) })()
	d.start(func() {
		defer cancel(nil)
		d.renew(background, locks, results)
	})
	return <-results
}

// renew sends the errors of the locks to results as soon as they are known. After that, it
// calls refill.
func (d *redlockDriver) renew(ctx context.Context, locks []driver.Lock, results chan<- []error) {
	start := time.Now()
	// In a process that holds thousands of locks, many renewals are due at once and may be
	// slow. They may take longer than an attempt to acquire a lock, since the locks are
	// still valid in the meantime. An eighth of the TTL leaves time for several renewals.
	timeout := maxTTL
	for _, l := range locks {
		ttl := l.(*lock).req.TTL
		timeout = min(timeout, max(d.opt.NodeTimeout, d.majorityTimeout(ttl), ttl/8))
	}
	counts := make([]renewalCount, len(locks))
	unconfirmed := func(c renewalCount) bool { return c.has < d.quorum }
	undecided := func(c renewalCount) bool { return unconfirmed(c) && len(c.lost) <= len(d.nodes)-d.quorum }
	sent := false
	failed := decide(ctx, d, timeout, func(ctx context.Context, n *node) ([]redisconn.Reply, error) {
		return runAll(ctx, n, locks, (*lock).extendCall)
	}, func(n *node, replies []redisconn.Reply) {
		for i := range counts {
			counts[i].add(n, replies[i])
		}
		if !sent && !slices.ContainsFunc(counts, unconfirmed) {
			sent = true
			results <- make([]error, len(locks))
		}
	}, func() bool { return slices.ContainsFunc(counts, undecided) })
	errs := make([]error, len(locks))
	missing := make(map[*node][]driver.Lock)
	for i, l := range locks {
		if errs[i] = counts[i].result(d, failed); errs[i] == nil {
			for _, n := range counts[i].lost {
				missing[n] = append(missing[n], l)
			}
		}
	}
	if !sent {
		results <- errs
	}
	d.refill(ctx, start, missing)
}

// renewalCount counts the nodes' answers for one lock.
type renewalCount struct {
	has    int     // nodes that have extended the lock
	lost   []*node // nodes that do not have the lock
	failed []NodeError
}

func (c *renewalCount) add(n *node, reply redisconn.Reply) {
	switch has, err := redisnode.Owned(reply); {
	case has:
		c.has++
	case err == nil:
		c.lost = append(c.lost, n)
	default:
		c.failed = append(c.failed, nodeError(n, err))
	}
}

func (c *renewalCount) result(d *redlockDriver, failed []NodeError) error {
	switch {
	case c.has >= d.quorum:
		return nil
	case len(c.lost) > len(d.nodes)-d.quorum:
		return driver.ErrNotHeld
	}
	return d.noQuorum("renew", c.has, len(c.lost), slices.Concat(failed, c.failed))
}

// refill gives locks back to nodes that have lost them, for example in a restart without
// data. Otherwise a lock that is held for a long time could lose its majority node by node.
// Only locks that a majority has just renewed may be refilled.
func (d *redlockDriver) refill(ctx context.Context, start time.Time, missing map[*node][]driver.Lock) {
	var nodes []*node
	for n, locks := range missing {
		missing[n] = slices.DeleteFunc(locks, func(l driver.Lock) bool { return !l.(*lock).mayRefill(n) })
		if len(missing[n]) > 0 {
			nodes = append(nodes, n)
		}
	}
	ask(ctx, d, nodes, d.majorityTimeout(maxTTL), func(ctx context.Context, n *node) ([]redisconn.Reply, error) {
		return runAll(ctx, n, missing[n], func(l *lock) redisconn.Call { return l.refillCall(start) })
	}, func(*node, []redisconn.Reply) bool { return false })
}

// mayRefill reports whether n may get the lock back. After a release, it must not. If the
// result is true, a later release will leave a tombstone on n, which stops a refill that
// arrives late.
func (l *lock) mayRefill(n *node) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.released {
		return false
	}
	l.nodes[n.index].unresolved++
	return true
}

// Each renewal on a silent node costs a new connection. With many locks, that would take the CPU just when
// their holders must be told of the loss. So only a few probe the node, and the others wait for their success.
const (
	maxProbes  = 8
	probePause = 200 * time.Millisecond
)

// admitRenewal returns false if ctx ends before n can take a renewal. Call done after the renewal.
func (n *node) admitRenewal(ctx context.Context) (done func(), ok bool) {
	if n.silent.Load() {
		if n.probes.Add(1) <= maxProbes {
			return func() { n.probes.Add(-1) }, true
		}
		n.probes.Add(-1)
	}
	for n.silent.Load() {
		if !sleep(ctx, probePause) {
			return nil, false
		}
	}
	return func() {}, true
}

// runAll runs one script for each lock, all in one pipeline. It returns an error only if the
// node answered none of them.
func runAll(ctx context.Context, n *node, locks []driver.Lock, call func(*lock) redisconn.Call) ([]redisconn.Reply, error) {
	done, ok := n.admitRenewal(ctx)
	if !ok {
		return nil, errNoAnswer
	}
	defer done()
	calls := make([]redisconn.Call, len(locks))
	for i, l := range locks {
		calls[i] = call(l.(*lock))
	}
	replies := n.runAll(ctx, calls...)
	var err error
	for _, r := range replies {
		if err = r.Err; err == nil || isAnswer(err) {
			return replies, nil
		}
	}
	return nil, err
}

func (l *lock) extendCall() redisconn.Call {
	return redisconn.Call{
		Script: redisnode.Extend,
		Keys:   []string{l.keys.lock},
		Args:   []any{wireOwner(l.req.Owner, l.try), l.req.TTL.Milliseconds()},
	}
}

func (l *lock) refillCall(renewed time.Time) redisconn.Call {
	left := max(validity(l.req.TTL, time.Since(renewed)), time.Millisecond)
	return redisconn.Call{
		Script: refillScript,
		Keys:   []string{l.keys.lock, l.keys.clock, l.keys.dead},
		Args:   []any{l.req.Owner, l.try, l.number, left.Milliseconds(), l.req.TTL.Milliseconds(), l.req.Metadata},
	}
}
