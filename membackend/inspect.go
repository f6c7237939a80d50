package membackend

import (
	"context"

	"example.com/distlock/driver"
)

var _ driver.Inspector = (*backend)(nil)

// Inspect implements driver.Inspector. distlock takes a missing holder for a loss, so an outage must be an
// error, and never a free lock.
func (b *backend) Inspect(ctx context.Context, name string) (driver.Info, error) {
	if err := b.store.begin(ctx); err != nil {
		return driver.Info{}, err
	}
	defer b.store.end()
	holders := b.store.holders(name)
	if len(holders) == 0 {
		return driver.Info{}, nil
	}
	return holders[0].info(), nil
}

// info describes the holder l and its queue.
func (l *lock) info() driver.Info {
	q := l.queue()
	info := driver.Info{
		Number:    l.number,
		Metadata:  l.request.Metadata,
		Requested: l.requested,
		Expires:   l.expires,
		Waiters:   q.waiters.count(),
	}
	if l.isShared() {
		info.Sharers = q.holders.count()
		info.Limit = l.limit
	}
	return info
}

// Remove implements driver.Inspector. It compares the number, so that a late request cannot remove the next holder.
func (b *backend) Remove(ctx context.Context, name string, number uint64) error {
	if err := b.store.begin(ctx); err != nil {
		return err
	}
	defer b.store.end()
	holder := b.store.holder(name, number)
	if holder == nil {
		return driver.ErrNotHeld
	}
	holder.revoke()
	b.store.advance(name)
	return nil
}

// holder returns the holder of name that has this number, or nil.
func (s *Store) holder(name string, number uint64) *lock {
	for _, l := range s.holders(name) {
		if l.number == number {
			return l
		}
	}
	return nil
}
