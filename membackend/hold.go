package membackend

import (
	"context"
	"time"

	"example.com/distlock/driver"
)

var _ driver.Extender = (*backend)(nil)

// Extend implements driver.Extender. Any Client may call it, so the number identifies the holder. Only an
// exclusive lock can be extended.
func (b *backend) Extend(ctx context.Context, name string, number uint64, ttl time.Duration) error {
	if err := b.store.begin(ctx); err != nil {
		return err
	}
	defer b.store.end()
	holder := b.store.holder(name, number)
	if holder == nil || holder.isShared() {
		return driver.ErrNotHeld
	}
	holder.keepFor(ttl)
	return nil
}
