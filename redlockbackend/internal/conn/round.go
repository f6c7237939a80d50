package conn

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"time"
)

// A Round sends one request to several nodes, and collects their answers of type T. Set its options, range
// over Answers once, and then read Failed.
//
// Requests go on in the background when the caller has enough answers, so that they also reach slow nodes.
type Round[T any] struct {
	Nodes   []*Node       // default: all
	Timeout time.Duration // default: LongTimeout
	All     bool          // wait for every node, even after a majority has answered
	Urgent  bool          // the requests of Ask do not wait while a node is suspended

	// While Undecided returns true, the result depends on the nodes that have not answered. Then the round
	// waits for those that are known to be slow, until the Timeout. If Patience is set, it waits for that time
	// instead, and for all that are not known to be down.
	Undecided func() bool
	Patience  time.Duration

	// Failed has the nodes that have returned an error, or that the round has given up.
	Failed []Failure

	group    *Group
	start    StartFunc[T]
	answers  chan answer[T]
	open     []*Node // nodes that were asked, and have not answered yet
	expected []*Node // those of them that were not silent then
}

// A StartFunc starts a request to n, and does not wait for it. It calls done once with the result.
type StartFunc[T any] func(n *Node, deadline time.Time, done func(T, error))

// A Failure is the error of one node.
type Failure struct {
	Node *Node
	Err  error
}

type answer[T any] struct {
	node  *Node
	value T
	err   error
}

// NewRound returns a Round whose requests use Voters.Send, and so need no goroutines. It sends nothing yet.
func NewRound[T any](g *Group, start StartFunc[T]) *Round[T] {
	n := len(g.Nodes)
	return &Round[T]{
		Nodes: g.Nodes, Timeout: g.LongTimeout(), group: g, start: start,
		answers: make(chan answer[T], n), open: make([]*Node, 0, n), expected: make([]*Node, 0, n),
	}
}

// Ask is NewRound for a request that waits for its answer. The request runs in a goroutine for each node,
// after Node.Check, and with the values of ctx.
func Ask[T any](ctx context.Context, g *Group, request func(context.Context, *Node) (T, error)) *Round[T] {
	r := NewRound[T](g, nil)
	r.start = func(n *Node, deadline time.Time, done func(T, error)) {
		go func() {
			ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
			defer cancel()
			var value T
			err := n.whenReady(ctx, r.Urgent, func() (err error) {
				value, err = request(ctx, n)
				return err
			})
			n.silent.Store(!answered(err))
			done(value, err)
		}()
	}
	return r
}

// Peek sends the request to n before all other nodes, and waits at most the time limit for its answer. Answers
// yields that answer too.
func (r *Round[T]) Peek(ctx context.Context, n *Node, limit time.Duration) (value T, ok bool) {
	r.send(n, time.Now().Add(r.Timeout))
	select {
	case a := <-r.answers:
		r.answers <- a
		return a.value, a.err == nil
	case <-time.After(limit):
		n.silent.Store(true)
	case <-ctx.Done():
	}
	return value, false
}

// Answers sends the request to all nodes at the same time, and yields the successful answers as they arrive.
// It ends when all nodes have answered, after the timeout, or with ctx.
//
// Once a majority has answered, it waits for the other nodes only briefly. Their answers may be decisive,
// since nodes of the majority may have refused.
func (r *Round[T]) Answers(ctx context.Context) iter.Seq2[*Node, T] {
	return func(yield func(*Node, T) bool) { r.run(ctx, yield) }
}

func (r *Round[T]) run(ctx context.Context, yield func(*Node, T) bool) {
	start := time.Now()
	for _, n := range r.Nodes {
		if !slices.Contains(r.open, n) {
			r.send(n, start.Add(r.Timeout))
		}
	}
	timer := time.NewTimer(r.Timeout)
	defer timer.Stop()
	var majority time.Duration // since start, when a majority had answered, or could no longer do so
	for answers := 0; len(r.open) > 0; {
		if !r.All && (answers >= r.group.Quorum() || len(r.Failed) > r.group.Spare()) {
			majority = cmp.Or(majority, time.Since(start))
			linger := r.linger(majority)
			if linger == 0 {
				break
			}
			timer.Reset(min(majority+linger, r.Timeout) - time.Since(start))
		}
		select {
		case a := <-r.answers:
			same := func(n *Node) bool { return n == a.node }
			r.open, r.expected = slices.DeleteFunc(r.open, same), slices.DeleteFunc(r.expected, same)
			if a.err != nil {
				r.Failed = append(r.Failed, Failure{a.node, a.err})
			} else if answers++; !yield(a.node, a.value) {
				return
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
		r.Failed = append(r.Failed, Failure{n, err})
	}
}

func (r *Round[T]) send(n *Node, deadline time.Time) {
	r.open = append(r.open, n)
	if !n.Silent() {
		r.expected = append(r.expected, n)
	}
	r.group.Begin()
	r.start(n, deadline, func(value T, err error) {
		defer r.group.End()
		if err == nil {
			r.group.config.OnSuccess(n)
		}
		r.answers <- answer[T]{n, value, err}
	})
}

// linger returns how long to wait for the open nodes after a majority has answered in the time took. Usually
// it does not wait for silent nodes. Otherwise a dead node would delay every round, since go-redis can take
// seconds to report a refused connection.
func (r *Round[T]) linger(took time.Duration) (d time.Duration) {
	if len(r.expected) > 0 {
		d = r.group.MinorityTimeout(took)
	}
	mayAnswer := func(n *Node) bool { return n.slow.Load() || r.Patience > 0 && !n.down.Load() }
	if r.Undecided != nil && r.Undecided() && slices.ContainsFunc(r.open, mayAnswer) {
		return max(d, cmp.Or(r.Patience, r.Timeout))
	}
	return d
}
