package redlockbackend

import (
	"context"
	"errors"
	"slices"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/optional"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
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

// spread runs a round that asks whether the nodes have the lock. If a majority has, the others get it until the given
// time. The caller does not wait for those that have not answered, which may be distant, just restarted, or dead.
func (l *lock) spread(ctx context.Context, round *conn.Round[bool], until time.Time) error {
	var has tally
	var missing, unheard []*conn.Node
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
	for _, f := range has.failed {
		unheard = append(unheard, f.Node)
	}
	l.b.group.CloseWaitsForAll() // a short job may not have reached a distant node yet
	l.b.group.Go(func() { l.offer(context.WithoutCancel(ctx), unheard, until) })
	l.offer(ctx, missing, until)
	return nil
}

// maxRefillPause ends the tries of offer after half a second and ten round trips.
const maxRefillPause = 256 * time.Millisecond

// offer refills some nodes. The key of a rival that has lost the vote may be in the way, so offer gives that rival time
// to remove it.
func (l *lock) offer(ctx context.Context, nodes []*conn.Node, until time.Time) {
	for pause := time.Millisecond; len(nodes) > 0; pause *= 2 {
		round := conn.NewRound(l.b.group, send(func(n *conn.Node) redisconn.Call { return l.refillCall(n, until) }, redisnode.Owned))
		round.Nodes, nodes = slices.DeleteFunc(nodes, func(n *conn.Node) bool { return !l.mayRefill(n) }), nil
		for n, has := range round.Answers(ctx) {
			if !has {
				nodes = append(nodes, n)
			}
		}
		if len(nodes) == 0 || pause > maxRefillPause || !task.Sleep(ctx, pause) {
			return
		}
	}
}
