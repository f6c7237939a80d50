package membackend

import (
	"context"

	"example.com/distlock/internal/admin"
)

// conformance.RunURL counts the data of distlock's own backends. A driver from distlock.Register needs no such method.
var _ admin.Counter = (*backend)(nil)

// Count implements admin.Counter. It counts queues, holders and waiters.
func (b *backend) Count(ctx context.Context) (admin.Count, error) {
	if err := b.store.begin(ctx); err != nil {
		return admin.Count{}, err
	}
	defer b.store.end()
	keys := len(b.store.queues)
	for _, q := range b.store.queues {
		keys += q.holders.count() + q.waiters.count()
	}
	return admin.Count{Keys: keys}, nil
}
