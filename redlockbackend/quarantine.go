package redlockbackend

import (
	"cmp"
	"context"
	"slices"
	"time"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/redlockbackend/internal/conn"
)

// Each node has its own quarantine, and counts as failed while that lasts. So the pause of a minority delays nothing.

// settle passes the final result of a request for a lock to done; see redisnode.Guard.Settle. It does not block.
func (l *lock) settle(guard *redisnode.Guard, deadline time.Time, v vote, err error, done func(vote, error)) {
	if refused := err == nil && !v.granted(); guard.Unsettled(err) && !refused {
		l.b.group.Go(func() {
			ctx, cancel := context.WithDeadline(context.Background(), deadline)
			defer cancel()
			done(v, guard.Settle(ctx, l.req.Name, err))
		})
		return
	}
	if err == nil {
		guard.Answered(l.req.Name)
	}
	done(v, err)
}

// pausesOf returns the pauses of those nodes that are in quarantine, the shortest first.
func pausesOf(failed []conn.Failure) (pauses []*quarantine.Error) {
	for _, f := range failed {
		if pause := quarantine.In(f.Err); pause != nil {
			pauses = append(pauses, pause)
		}
	}
	slices.SortFunc(pauses, func(x, y *quarantine.Error) int { return cmp.Compare(x.Left, y.Left) })
	return pauses
}

// mayBePaused reports whether the nodes that have not answered yet decide between a pause and an outage.
func (b *backend) mayBePaused(votes *ballot, failed []conn.Failure) bool {
	paused := len(pausesOf(failed))
	return paused > 0 && votes.answers+paused < b.quorum && len(failed)-paused <= b.spare
}

// A pausedError is a QuorumError that only a quarantine has caused. pause is that of the last node that a majority needs.
type pausedError struct {
	quorum *QuorumError
	pause  *quarantine.Error
}

func (e pausedError) Error() string   { return e.quorum.Error() + "; " + quarantine.Advice }
func (e pausedError) Unwrap() []error { return []error{e.pause, e.quorum} }

// withPause returns q, with the pause after which a majority can vote. If one has voted, but is split, that is the pause
// after which a majority can agree. Without such a pause, it returns only q. pauses is a result of pausesOf.
func withPause(q *QuorumError, pauses []*quarantine.Error) error {
	missing := q.Quorum - q.Agreed
	if missing > q.Held {
		missing -= q.Held
	}
	if missing < 1 || missing > len(pauses) {
		return q
	}
	return pausedError{q, pauses[missing-1]}
}

// gather is redisnode.Guard.Gather for a lock, on a majority.
func (b *backend) gather(ctx context.Context, name string) error {
	if !slices.ContainsFunc(b.guards, (*redisnode.Guard).Scattered) {
		return nil
	}
	round := conn.Ask(ctx, b.group, func(ctx context.Context, n *conn.Node) (bool, error) {
		return true, b.guards[n.Index].Gather(ctx, name, b.layout.Lock(name))
	})
	return b.outcome("force unlock", count(ctx, round, nil))
}
