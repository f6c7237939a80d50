package redlockbackend

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// A round sends one request to several nodes, and collects their answers of type T.
//
// Requests continue in the background when the caller has enough answers, so that the lock is
// also acquired or released on slow nodes.
type round[T any] struct {
	d        *redlockDriver
	timeout  time.Duration
	start    startFunc[T]
	answers  chan answer[T]
	open     []*node // nodes that were asked, and have not answered yet
	expected []*node // those of them that did answer the previous request

	// While undecided returns true, the result depends on the open nodes. Then the round waits for
	// those that are known to be slow, for the time patience. Both are optional.
	undecided func() bool
	patience  time.Duration

	all bool // wait for every node, even after a majority has answered
}

// A startFunc starts a request to n, and does not wait for it. It calls done once with the result.
type startFunc[T any] func(n *node, deadline time.Time, done func(T, error))

type answer[T any] struct {
	node  *node
	value T
	err   error
}

func newRound[T any](d *redlockDriver, timeout time.Duration, start startFunc[T]) *round[T] {
	n := len(d.nodes)
	return &round[T]{
		d: d, timeout: timeout, start: start,
		answers: make(chan answer[T], n), open: make([]*node, 0, n), expected: make([]*node, 0, n),
	}
}

// send starts the request to n.
func (r *round[T]) send(n *node) {
	r.open = append(r.open, n)
	if !n.silent.Load() {
		r.expected = append(r.expected, n)
	}
	end := r.d.beginOn(n)
	r.start(n, time.Now().Add(r.timeout), func(value T, err error) {
		defer end()
		n.silent.Store(err != nil && !isAnswer(err))
		if err == nil {
			r.d.removeLeftovers(n)
		}
		r.answers <- answer[T]{n, value, err}
	})
}

// ask sends the request to those of the nodes that have not got it yet, all at the same time. It
// passes the answers to the function enough, one at a time. It returns when enough returns true,
// when all nodes have answered, or after the timeout. failed contains the errors of the nodes that
// had not succeeded by then.
//
// Once a majority has answered, ask waits for the other nodes only as long as linger says.
// Their answers may be decisive, since nodes of the majority may have refused.
func (r *round[T]) ask(ctx context.Context, nodes []*node, enough func(*node, T) bool) (failed []NodeError) {
	start := time.Now()
	for _, n := range nodes {
		if !slices.Contains(r.open, n) {
			r.send(n)
		}
	}
	timer := time.NewTimer(r.timeout)
	defer timer.Stop()
	var majority time.Duration // since start, when a majority had answered, or could no longer do so
	for answers := 0; len(r.open) > 0; {
		if !r.all && (answers >= r.d.quorum || len(failed) > len(r.d.nodes)-r.d.quorum) {
			majority = cmp.Or(majority, time.Since(start))
			linger := r.linger(majority)
			if linger == 0 {
				break
			}
			timer.Reset(min(majority+linger, r.timeout) - time.Since(start))
		}
		select {
		case a := <-r.answers:
			answered := func(n *node) bool { return n == a.node }
			r.open, r.expected = slices.DeleteFunc(r.open, answered), slices.DeleteFunc(r.expected, answered)
			if a.err != nil {
				failed = append(failed, nodeError(a.node, a.err))
			} else if answers++; enough(a.node, a.value) {
				return failed
			}
			continue
		case <-timer.C:
		case <-ctx.Done():
		}
		break
	}
	for _, n := range r.open {
		err := context.Cause(ctx)
		if err == nil {
			n.silent.Store(true)
			err = errNoAnswer
		}
		failed = append(failed, nodeError(n, err))
	}
	return failed
}

// linger returns how long to wait for the open nodes after a majority has answered in the time took.
// Usually it does not wait for nodes that did not answer the previous request. Otherwise each attempt
// to acquire a lock would wait for a dead node, and would block the lock on the live nodes for that long.
// go-redis can take seconds to report a refused connection.
func (r *round[T]) linger(took time.Duration) (d time.Duration) {
	if len(r.expected) > 0 {
		d = r.d.minorityTimeout(took)
	}
	if r.patience > d && r.undecided() && slices.ContainsFunc(r.open, func(n *node) bool { return n.slow.Load() }) {
		return r.patience
	}
	return d
}

// ask runs a round for a function send that waits for its answer. That takes a goroutine for
// each node, so Acquire and Release use node.run instead.
func ask[T any](ctx context.Context, d *redlockDriver, nodes []*node, timeout time.Duration,
	send func(context.Context, *node) (T, error), enough func(*node, T) bool) (failed []NodeError) {
	return newRound(d, timeout, inGoroutines(ctx, d, send)).ask(ctx, nodes, enough)
}

// decide is like ask for all nodes. But while undecided returns true, it also waits for slow nodes.
func decide[T any](ctx context.Context, d *redlockDriver, timeout time.Duration,
	send func(context.Context, *node) (T, error), count func(*node, T), undecided func() bool) (failed []NodeError) {
	r := newRound(d, timeout, inGoroutines(ctx, d, send))
	r.undecided, r.patience = undecided, timeout
	return r.ask(ctx, d.nodes, func(n *node, value T) bool {
		count(n, value)
		return false
	})
}

// askAll is like ask, but waits for each of the nodes until longTimeout is over.
func askAll[T any](ctx context.Context, d *redlockDriver, nodes []*node,
	send func(context.Context, *node) (T, error), count func(*node, T)) (failed []NodeError) {
	r := newRound(d, d.longTimeout(), inGoroutines(ctx, d, send))
	r.all = true
	return r.ask(ctx, nodes, func(n *node, value T) bool {
		count(n, value)
		return false
	})
}

func inGoroutines[T any](ctx context.Context, d *redlockDriver, send func(context.Context, *node) (T, error)) startFunc[T] {
	return func(n *node, deadline time.Time, done func(T, error)) {
		go func() {
			ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
			defer cancel()
			var value T
			err := d.check(ctx, n)
			if err == nil {
				value, err = send(ctx, n)
			}
			done(value, err)
		}()
	}
}
