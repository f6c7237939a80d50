package redlockbackend

import (
	"context"
	"errors"
	"slices"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/optional"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/redlockbackend/internal/conn"
)

// A lock that was contended often has a bare majority, and no renewal will refill the other nodes once it is detached.
// After the failure of one node, nobody could extend or release it. So Detach and Extend give it to all nodes.

var _ optional.DetachPreparer = (*lock)(nil)

// PrepareDetach fails only if the lock is gone. If too few nodes answer, its lease is still as good as before.
func (l *lock) PrepareDetach(ctx context.Context, left time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, left/4)
	defer cancel()
	if err := l.spread(ctx, l.precheckRound(), time.Now().Add(left)); errors.Is(err, driver.ErrNotHeld) {
		return err
	}
	return nil
}

// Extend does the same as the holder's Renew, but also waits for the refill.
func (b *backend) Extend(ctx context.Context, name string, number uint64, ttl time.Duration) error {
	until := time.Now().Add(ttl)
	l, expires, err := b.lockOf(ctx, "extend", name, number)
	if err != nil {
		return err
	}
	l.req.TTL = ttl
	if expires.After(until) {
		until = expires
	}
	var voters conn.Voters
	err = l.spread(ctx, conn.Ask(ctx, b.group, func(ctx context.Context, n *conn.Node) (bool, error) {
		replies, err := b.extend(ctx, &voters, n, []*lock{l})
		if err != nil {
			return false, err
		}
		return redisnode.Owned(replies[0])
	}), until)
	if errors.Is(err, driver.ErrNotHeld) { // it has just expired, but a minority may have extended it in time
		_ = l.Release(ctx)
	}
	return err
}

// maxRefillPause ends the tries of spread after half a second and ten round trips.
const maxRefillPause = 256 * time.Millisecond

// spread runs a round that asks whether the nodes have the lock. If a majority has, the others get it until the given
// time. The key of a rival that has lost the vote may be in the way, so spread gives that rival time to remove it.
func (l *lock) spread(ctx context.Context, round *conn.Round[bool], until time.Time) error {
	var has tally
	var missing []*conn.Node
	round.Undecided = func() bool { return !l.b.decided(has) }
	for n, yes := range round.Answers(ctx) {
		if has.add(yes); !yes {
			missing = append(missing, n)
		}
	}
	has.failed = round.Failed
	if err := l.b.outcome("extend", has); err != nil {
		return err
	}
	for pause := time.Millisecond; ; pause *= 2 {
		missing = l.offer(ctx, missing, until)
		if len(missing) == 0 || pause > maxRefillPause || !task.Sleep(ctx, pause) {
			return nil
		}
	}
}

// offer refills some nodes once, and returns those that have refused.
func (l *lock) offer(ctx context.Context, nodes []*conn.Node, until time.Time) (refused []*conn.Node) {
	round := conn.NewRound(l.b.group, send(func(n *conn.Node) redisconn.Call { return l.refillCall(n, until) }, redisnode.Owned))
	round.Nodes = slices.DeleteFunc(nodes, func(n *conn.Node) bool { return !l.mayRefill(n) })
	for n, has := range round.Answers(ctx) {
		if !has {
			refused = append(refused, n)
		}
	}
	return refused
}
