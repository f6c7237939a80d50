package redlockbackend

import (
	"context"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisnode"
)

var _ driver.Marker = (*lock)(nil)

// Mark marks the name as done on a majority of the nodes. Only nodes where this owner has the
// lock accept the mark. So Mark waits for the slower nodes, too: after the release, they refuse.
func (l *lock) Mark(ctx context.Context, keep time.Duration) error {
	l.mu.Lock()
	released := l.released
	l.mu.Unlock()
	if released { // a slow node may still have the lock, and would accept the mark
		return driver.ErrNotHeld
	}
	d, marked, refused := l.d, 0, 0
	failed := decide(ctx, d, d.longTimeout(), func(ctx context.Context, n *node) (bool, error) {
		return redisnode.Owned(redisnode.Mark.Run(ctx, n.c, []string{l.keys.lock, d.layout.Done(l.req.Name)},
			wireOwner(l.req.Owner, l.try), keep.Milliseconds()))

	}, func(_ *node, ok bool) {
		if ok {
			marked++
		} else {
			refused++
		}
	}, func() bool { return marked < d.quorum && refused <= len(d.nodes)-d.quorum })
	switch {
	case marked >= d.quorum:
		return nil
	case refused > len(d.nodes)-d.quorum:
		return driver.ErrNotHeld
	}
	return d.noQuorum("mark", marked, refused, failed)
}

// Marked asks a majority of the nodes. Each majority has a node that has accepted the mark. In
// case that node has lost its data, Marked waits for the slower nodes, too.
func (l *lock) Marked(ctx context.Context) (bool, error) {
	d, marked, not := l.d, false, 0
	failed := ask(ctx, d, d.nodes, d.longTimeout(), func(ctx context.Context, n *node) (redisnode.Value, error) {
		return redisnode.Read(ctx, n.c, d.layout.Done(l.req.Name))
	}, func(_ *node, mark redisnode.Value) bool {
		if marked = mark.Owner != ""; !marked {
			not++
		}
		return marked
	})
	if !marked && not < d.quorum {
		return false, d.noQuorum("read the mark", 0, not, failed)
	}
	return marked, nil
}
