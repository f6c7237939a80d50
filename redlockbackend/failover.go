package redlockbackend

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"example.com/distlock/internal/lib/core/quarantine"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/redlockbackend/internal/conn"
)

// Nodes have no replicas that could take over. This file has what a node needs when it comes back without its data.

// refill gives locks[i] back to the nodes in missing[i]. Otherwise a lock that is held for a long time could
// lose its majority node by node. A majority must have extended these locks since the time renewed.
func (b *backend) refill(ctx context.Context, renewed time.Time, locks []*lock, missing map[int][]*conn.Node) {
	byNode := make(map[*conn.Node][]*lock)
	for i, nodes := range missing {
		for _, n := range nodes {
			if locks[i].mayRefill(n) {
				byNode[n] = append(byNode[n], locks[i])
			}
		}
	}
	var voters conn.Voters
	round := conn.Ask(ctx, b.group, func(ctx context.Context, n *conn.Node) (bool, error) {
		_, err := runForEach(ctx, &voters, n, byNode[n], func(l *lock) redisconn.Call { return l.refillCall(n, renewed) })
		return true, err
	})
	round.Nodes, round.Timeout = slices.Collect(maps.Keys(byNode)), b.group.MajorityTimeout()
	count(ctx, round, nil) // the next renewal repeats what has failed
}

// settle passes the final result of a request for a lock to done; see redisnode.Guard.Settle. It does not block.
func (l *lock) settle(n *conn.Node, deadline time.Time, v vote, err error, done func(vote, error)) {
	guard, name := l.b.guards[n.Index], l.req.Name
	if !guard.Unsettled(err) || err == nil && !v.granted() {
		if err == nil {
			guard.Answered(name)
		}
		done(v, err)
		return
	}
	l.b.group.Go(func() {
		ctx, cancel := context.WithDeadline(context.Background(), deadline)
		defer cancel()
		done(v, guard.Settle(ctx, name, err))
	})
}

// A pausedError is a QuorumError that only a quarantine has caused. pause is that of the last node that a majority needs.
type pausedError struct {
	quorum *QuorumError
	pause  *quarantine.Error
}

func (e pausedError) Error() string   { return e.quorum.Error() + "; " + quarantine.Advice }
func (e pausedError) Unwrap() []error { return []error{e.pause, e.quorum} }

// withPause returns q, with the pause that the caller can wait for if enough nodes will vote after it. pauses are
// those of the failed nodes.
func withPause(q *QuorumError, pauses []*quarantine.Error) error {
	missing := q.Quorum - (q.Nodes - len(q.Failed))
	if len(pauses) == 0 || missing > len(pauses) {
		return q
	}
	slices.SortFunc(pauses, func(x, y *quarantine.Error) int { return cmp.Compare(x.Left, y.Left) })
	return pausedError{q, pauses[max(missing, 1)-1]}
}
