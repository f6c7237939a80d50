package redisbackend

import (
	"cmp"
	"context"
	"slices"

	"example.com/distlock/driver"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
)

var _ driver.Lister = (*backend)(nil)

// Locks implements driver.Lister.
func (b *backend) Locks(prefix string) driver.Pager[driver.Entry] {
	keys := b.layout.Locks(prefix)
	return pages(b, keys, func(ctx context.Context, names []string) (page []driver.Entry, err error) {
		calls := slices.Grow(keys.Reads(b.guard, names), len(names))
		for _, name := range names {
			calls = append(calls, b.countWaiters(name))
		}
		replies := b.conn.RunMerged(ctx, calls...)
		values, err := redisnode.Values(replies[:len(names)])
		if err != nil {
			return nil, err
		}
		holders, errs := b.holders(ctx, names, values)
		if err := cmp.Or(errs...); err != nil {
			return nil, err
		}
		for i, waiters := range replies[len(names):] {
			e := driver.Entry{Name: names[i], Info: describe(holders[i], 0)}
			if e.Waiters, err = waiters.Count(); err != nil && !redisconn.WrongType(err) {
				return nil, err
			}
			if e.Number != 0 {
				page = append(page, e)
			}
		}
		return page, nil
	})
}

// Marks implements driver.Lister.
func (b *backend) Marks(prefix string) driver.Pager[driver.Mark] {
	keys := b.layout.Marks(prefix)
	return pages(b, keys, func(ctx context.Context, names []string) (page []driver.Mark, err error) {
		marks, err := redisnode.Values(b.conn.RunMerged(ctx, keys.Reads(b.guard, names)...))
		for i, m := range marks {
			if m.Owner != "" {
				page = append(page, driver.Mark{Name: names[i], Metadata: m.Metadata, Expires: m.Expires})
			}
		}
		return page, err
	})
}

// pages returns a Pager that scans for some names, and passes them to read.
func pages[T driver.Entry | driver.Mark](b *backend, keys *redisnode.Selection, read func(context.Context, []string) ([]T, error)) driver.Pager[T] {
	scan := keys.Scan(b.guard)
	return func(ctx context.Context) (page []T, more bool, err error) {
		var found []string
		err = b.conn.Do(func() (err error) {
			found, more, err = scan.Next(ctx)
			return err
		})
		if err != nil {
			return nil, false, err
		}
		if names := keys.Names(found); len(names) > 0 {
			page, err = read(ctx, names)
		}
		return page, more, err
	}
}

// Forget implements driver.Lister. It runs its script even if it has read no mark, since only the
// script notices that the server is a replica.
func (b *backend) Forget(ctx context.Context, name string) (bool, error) {
	if err := b.guard.Gather(ctx, name, b.layout.Done(name)); err != nil {
		return false, err
	}
	mark, err := b.read(ctx, name, b.layout.Done(name))
	if err != nil {
		return false, err
	}
	r := b.conn.RunConfirmed(ctx, b.guard.Forget(name, mark.Owner))[0]
	if _, err := r.Count(); err != nil {
		return false, err
	}
	return mark.Owner != "", nil
}
