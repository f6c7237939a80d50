package redlockbackend

import (
	"context"
	"fmt"
	"slices"

	"example.com/distlock/driver"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/redlockbackend/internal/conn"
)

var _ driver.Lister = (*backend)(nil)

// Locks lists the locks on which a majority of the nodes agrees.
//
// If a lock depends on nodes that have failed, it may be held, or be an orphan, or be changing hands.
// Such locks come last, and are inspected again. If one is still in doubt, that error ends the list.
func (b *backend) Locks(prefix string) driver.Pager[driver.Entry] {
	l := b.newListing(b.layout.Locks(prefix))
	var doubtful []string
	return func(ctx context.Context) (page []driver.Entry, more bool, err error) {
		add := func(name string, v redisnode.Value) {
			if v.Number != 0 {
				page = append(page, driver.Entry{Name: name, Info: v.Info()})
			}
		}
		if l.more() {
			err = l.next(ctx, func(name string, values []redisnode.Value) {
				switch most := mostCommon(values); {
				case len(most) >= b.quorum:
					add(name, merge(most, len(b.group.Nodes), b.quorum))
				case len(most)+len(l.failed) >= b.quorum:
					doubtful = append(doubtful, name)
				}
			})
			return page, l.more() || len(doubtful) > 0, err
		}
		v, err := b.holder(ctx, doubtful[0])
		if err != nil {
			return nil, false, fmt.Errorf("cannot tell whether %q is held: %w", doubtful[0], err)
		}
		add(doubtful[0], v)
		doubtful = doubtful[1:]
		return page, len(doubtful) > 0, nil
	}
}

// Marks lists the marks that at least one node has, since that is enough for Marked.
func (b *backend) Marks(prefix string) driver.Pager[driver.Mark] {
	l := b.newListing(b.layout.Marks(prefix))
	return func(ctx context.Context) (page []driver.Mark, more bool, err error) {
		err = l.next(ctx, func(name string, values []redisnode.Value) {
			last := slices.MaxFunc(values, func(x, y redisnode.Value) int { return x.Expires.Compare(y.Expires) })
			page = append(page, driver.Mark{Name: name, Metadata: last.Metadata, Expires: last.Expires})
		})
		return page, l.more(), err
	}
}

// Forget removes the mark from the nodes that answer, but succeeds only if all do. A single node that
// comes back with the mark would keep the job from running.
func (b *backend) Forget(ctx context.Context, name string) (found bool, err error) {
	key := b.layout.Done(name)
	var voters conn.Voters
	round := conn.Ask(ctx, b.group, func(ctx context.Context, n *conn.Node) (bool, error) {
		if err := b.guards[n.Index].Gather(ctx, name, key); err != nil {
			return false, err
		}
		mark, err := b.read(ctx, &voters, n, name, key)
		if err == nil && mark.Owner != "" {
			_, err = voters.Run(ctx, n, b.guards[n.Index].Forget(name, mark.Owner))[0].Count()
		}
		return mark.Owner != "", err
	})
	round.All = true
	had := count(ctx, round, nil)
	if len(had.failed) > 0 {
		return false, b.tooFew("forget the mark", len(b.group.Nodes), tally{yes: had.yes + had.no, failed: had.failed})
	}
	return had.yes > 0, nil
}

// A listing scans all nodes at the same time, and reads each name that one of them has from all.
//
// It goes on without nodes that fail. A key that a majority has is on one of the others, as long as
// they are a majority too.
type listing struct {
	b      *backend
	keys   *redisnode.Selection
	scans  []*redisnode.Scan // by the index of the node
	live   []*conn.Node      // have not failed
	open   []*conn.Node      // those of them whose scans are not finished
	failed []conn.Failure
	names  []string // found, and not yet read
	voters conn.Voters
	begun  bool // the first page was scanned
}

func (b *backend) newListing(keys *redisnode.Selection) *listing {
	l := &listing{b: b, keys: keys, live: slices.Clone(b.group.Nodes), open: slices.Clone(b.group.Nodes)}
	for _, n := range b.group.Nodes {
		l.scans = append(l.scans, keys.Scan(b.guards[n.Index]))
	}
	return l
}

func (l *listing) more() bool { return len(l.open) > 0 || len(l.names) > 0 }

// next either scans or reads, so that a page waits for silent nodes only once. It calls found for each
// name that it has read, with the values of the nodes that have the key.
func (l *listing) next(ctx context.Context, found func(name string, values []redisnode.Value)) error {
	if len(l.names) == 0 {
		return l.scan(ctx)
	}
	const pageSize = 500
	names := l.names[:min(len(l.names), pageSize)]
	l.names = l.names[len(names):]
	values := make([][]redisnode.Value, len(names))
	round := conn.Ask(ctx, l.b.group, func(ctx context.Context, n *conn.Node) ([]redisnode.Value, error) {
		return redisnode.Values(l.voters.Run(ctx, n, l.keys.Reads(l.b.guards[n.Index], names)...))
	})
	round.Nodes, round.All = l.live, true
	for _, ofNode := range round.Answers(ctx) {
		for i, v := range ofNode {
			if v.Owner != "" {
				values[i] = append(values[i], v)
			}
		}
	}
	if err := l.drop(round.Failed); err != nil {
		return err
	}
	for i, name := range names {
		if len(values[i]) > 0 {
			found(name, values[i])
		}
	}
	return nil
}

func (l *listing) scan(ctx context.Context) error {
	type page struct {
		keys []string
		more bool
	}
	first := !l.begun
	l.begun = true
	round := conn.Ask(ctx, l.b.group, func(ctx context.Context, n *conn.Node) (p page, err error) {
		if first { // SCAN is no script, so its reply does not tell whether two nodes are one server
			if _, err := l.b.read(ctx, &l.voters, n, "ping", l.b.layout.Lock("ping")); err != nil {
				return p, err
			}
		}
		p.keys, p.more, err = l.scans[n.Index].Next(ctx)
		return p, err
	})
	round.Nodes, round.All = l.open, true
	l.open = nil
	for n, p := range round.Answers(ctx) {
		if l.names = append(l.names, l.keys.Names(p.keys)...); p.more {
			l.open = append(l.open, n)
		}
	}
	return l.drop(round.Failed)
}

// drop gives up the nodes that have failed. It returns an error if no majority is left.
func (l *listing) drop(failed []conn.Failure) error {
	for _, f := range failed {
		same := func(n *conn.Node) bool { return n == f.Node }
		l.live, l.open = slices.DeleteFunc(l.live, same), slices.DeleteFunc(l.open, same)
	}
	if l.failed = append(l.failed, failed...); len(l.live) < l.b.quorum {
		return l.b.noQuorum("list", tally{yes: len(l.live), failed: l.failed})
	}
	return nil
}
