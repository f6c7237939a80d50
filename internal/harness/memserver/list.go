package memserver

import (
	"context"
	"strings"
	"time"

	"example.com/distlock/driver"
)

var _ driver.Lister = (*memDriver)(nil)

// Locks implements driver.Lister.
func (d *memDriver) Locks(prefix string) driver.Pager[driver.Entry] {
	return onePage(d, func() (page []driver.Entry) {
		d.s.expireAll()
		for name, q := range d.s.queues {
			if q.holders.Len() > 0 && strings.HasPrefix(name, prefix) {
				page = append(page, driver.Entry{Name: name, Info: q.info(q.holders.first())})
			}
		}
		return page
	})
}

// Marks implements driver.Lister.
func (d *memDriver) Marks(prefix string) driver.Pager[driver.Mark] {
	return onePage(d, func() (page []driver.Mark) {
		for name, m := range d.s.marks {
			if time.Now().Before(m.Expires) && strings.HasPrefix(name, prefix) {
				page = append(page, m)
			}
		}
		return page
	})
}

// onePage returns a Pager whose only page is the result of read, which runs with the Store's mutex held.
func onePage[T driver.Entry | driver.Mark](d *memDriver, read func() []T) driver.Pager[T] {
	return func(ctx context.Context) ([]T, bool, error) {
		page, err := query(ctx, d, call{op: List}, func() ([]T, error) { return read(), nil })
		return page, false, err
	}
}

// Forget implements driver.Lister.
func (d *memDriver) Forget(ctx context.Context, name string) (bool, error) {
	return query(ctx, d, call{op: Forget, lock: name}, func() (bool, error) {
		found := time.Now().Before(d.s.marks[name].Expires)
		delete(d.s.marks, name)
		return found, nil
	})
}
