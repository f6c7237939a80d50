package redlockbackend

import (
	"context"
	"fmt"
	"slices"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
)

var _ driver.Lister = (*redlockDriver)(nil)

// Locks lists the locks on which a majority of the nodes agrees.
//
// If a lock depends on nodes that have failed, it may be held, or be a leftover, or be changing hands.
// Such locks come last, and are inspected again. If one is still in doubt, that error ends the list.
func (d *redlockDriver) Locks(prefix string) driver.Pager[driver.Entry] {
	l := d.newListing(d.layout.Locks(prefix))
	var doubtful []string
	return func(ctx context.Context) (page []driver.Entry, more bool, err error) {
		add := func(name string, v redisnode.Value) {
			if v.Number != 0 {
				page = append(page, driver.Entry{Name: name, Info: v.Info()})
			}
		}
		if l.more() {
			err = l.next(ctx, func(name string, items []redisnode.Item) {
				switch most := mostCommon(items); {
				case len(most) >= d.quorum:
					add(name, merge(most, len(d.nodes), d.quorum))
				case len(most)+len(l.failed) >= d.quorum:
					doubtful = append(doubtful, name)
				}
			})
			return page, l.more() || len(doubtful) > 0, err
		}
		v, err := d.holder(ctx, "inspect", doubtful[0])
		if err != nil {
			return nil, false, fmt.Errorf("cannot tell whether %q is held: %w", doubtful[0], err)
		}
		add(doubtful[0], v)
		doubtful = doubtful[1:]
		return page, len(doubtful) > 0, nil
	}
}

// mostCommon returns the values of the owner with the most nodes.
func mostCommon(items []redisnode.Item) (most []redisnode.Value) {
	has := make(map[string][]redisnode.Value)
	for _, item := range items {
		if has[item.Owner] = append(has[item.Owner], item.Value); len(has[item.Owner]) > len(most) {
			most = has[item.Owner]
		}
	}
	return most
}

// Marks lists the marks that at least one node has, since that is enough for Marked.
func (d *redlockDriver) Marks(prefix string) driver.Pager[driver.Mark] {
	l := d.newListing(d.layout.Marks(prefix))
	return func(ctx context.Context) (page []driver.Mark, more bool, err error) {
		err = l.next(ctx, func(name string, items []redisnode.Item) {
			last := slices.MaxFunc(items, func(a, b redisnode.Item) int { return a.Expires.Compare(b.Expires) })
			page = append(page, driver.Mark{Name: name, Metadata: last.Metadata, Expires: last.Expires})
		})
		return page, l.more(), err
	}
}

// Forget removes the mark from the nodes that answer, but succeeds only if all do. A single node that
// comes back with the mark would keep the job from running.
func (d *redlockDriver) Forget(ctx context.Context, name string) (found bool, err error) {
	key := d.layout.Done(name)
	failed := askAll(ctx, d, d.nodes, func(ctx context.Context, n *node) (bool, error) {
		mark, err := redisnode.Read(ctx, n.c, key)
		if err == nil && mark.Owner != "" {
			_, err = redisnode.Forget.Run(ctx, n.c, []string{key}, mark.Owner).Count()
		}
		return mark.Owner != "", err
	}, func(_ *node, had bool) { found = found || had })
	if len(failed) > 0 {
		return false, d.tooFew("forget the mark", len(d.nodes), len(d.nodes)-len(failed), 0, failed)
	}
	return found, nil
}

// A listing scans all nodes at the same time, and reads each name that one of them has from all.
//
// It goes on without nodes that fail. A key that a majority has is on one of the others, as long as
// they are a majority too.
type listing struct {
	d      *redlockDriver
	keys   *redisnode.Selection
	scans  []*redisnode.Scan // by the index of the node
	live   []*node           // have not failed
	open   []*node           // those of them whose scans are not finished
	failed []NodeError
	names  []string // found, and not yet read
}

func (d *redlockDriver) newListing(keys *redisnode.Selection) *listing {
	l := &listing{d: d, keys: keys, live: slices.Clone(d.nodes), open: slices.Clone(d.nodes)}
	for _, n := range d.nodes {
		l.scans = append(l.scans, keys.Scan(n.c))
	}
	return l
}

func (l *listing) more() bool { return len(l.open) > 0 || len(l.names) > 0 }

// next either scans or reads, so that a page waits for silent nodes only once. It calls found for each
// name that it has read, with the items of the nodes that have the key.
func (l *listing) next(ctx context.Context, found func(name string, items []redisnode.Item)) error {
	if len(l.names) == 0 {
		return l.scan(ctx)
	}
	const pageSize = 500
	names := l.names[:min(len(l.names), pageSize)]
	l.names = l.names[len(names):]
	calls, items := l.keys.Reads(names), make([][]redisnode.Item, len(names))
	err := l.drop(askAll(ctx, l.d, l.live, func(ctx context.Context, n *node) ([]redisnode.Item, error) {
		return redisnode.Items(redisconn.RunAll(ctx, n.c, calls, nil))
	}, func(_ *node, ofNode []redisnode.Item) {
		for i, item := range ofNode {
			if item.Owner != "" {
				items[i] = append(items[i], item)
			}
		}
	}))
	if err != nil {
		return err
	}
	for i, name := range names {
		if len(items[i]) > 0 {
			found(name, items[i])
		}
	}
	return nil
}

func (l *listing) scan(ctx context.Context) error {
	type page struct {
		keys []string
		more bool
	}
	asked := l.open
	l.open = nil
	return l.drop(askAll(ctx, l.d, asked, func(ctx context.Context, n *node) (p page, err error) {
		p.keys, p.more, err = l.scans[n.index].Next(ctx)
		return p, err
	}, func(n *node, p page) {
		if l.names = append(l.names, l.keys.Names(p.keys)...); p.more {
			l.open = append(l.open, n)
		}
	}))
}

// drop gives up the nodes that have failed. It returns an error if no majority is left.
func (l *listing) drop(failed []NodeError) error {
	for _, f := range failed {
		same := func(n *node) bool { return n.index == f.Index }
		l.live, l.open = slices.DeleteFunc(l.live, same), slices.DeleteFunc(l.open, same)
	}
	if l.failed = append(l.failed, failed...); len(l.live) < l.d.quorum {
		return l.d.noQuorum("list", len(l.live), 0, l.failed)
	}
	return nil
}
