package membackend

import (
	"context"
	"slices"
	"strings"

	"example.com/distlock/driver"
)

// A Store returns each list as one page. A driver for a real server must keep its pages small, and remember
// in its Pager where the next one begins.
var _ driver.Lister = (*backend)(nil)

// Locks implements driver.Lister. Only the Pager sends a request.
func (b *backend) Locks(prefix string) driver.Pager[driver.Entry] {
	return func(ctx context.Context) (page []driver.Entry, more bool, err error) {
		if err := b.store.begin(ctx); err != nil {
			return nil, false, err
		}
		defer b.store.end()
		for name := range b.store.queues {
			if !strings.HasPrefix(name, prefix) {
				continue
			}
			if holders := b.store.holders(name); len(holders) > 0 {
				page = append(page, driver.Entry{Name: name, Info: holders[0].info()})
			}
		}
		return page, false, nil
	}
}

// Marks implements driver.Lister. It lists exactly the marks that Marked would report.
func (b *backend) Marks(prefix string) driver.Pager[driver.Mark] {
	return func(ctx context.Context) (page []driver.Mark, more bool, err error) {
		if err := b.store.begin(ctx); err != nil {
			return nil, false, err
		}
		defer b.store.end()
		first, _ := b.store.searchMark(prefix)
		for _, m := range b.store.marks[first:] {
			if !strings.HasPrefix(m.Name, prefix) {
				break
			}
			if !b.store.hasExpired(m) {
				page = append(page, *m)
			}
		}
		return page, false, nil
	}
}

// Forget implements driver.Lister. A mark that has expired does not count as found.
func (b *backend) Forget(ctx context.Context, name string) (found bool, err error) {
	if err := b.store.begin(ctx); err != nil {
		return false, err
	}
	defer b.store.end()
	if !b.store.isMarked(name) {
		return false, nil
	}
	i, _ := b.store.searchMark(name)
	b.store.marks = slices.Delete(b.store.marks, i, i+1)
	return true, nil
}
