package pgbackend

import (
	"context"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/optional"
)

// backend implements driver.Driver.
type backend struct {
	db     *database
	prefix []byte
	warn   func(error)

	loginHook        bool // the program supplies the credentials of each connection
	allowPublication bool

	nextSweep  atomic.Int64          // in seconds since 1970
	sweeps     task.Shared[struct{}] // those in the background
	closing    context.Context       // ends when Close begins
	beginClose context.CancelFunc

	polls pollLimit
}

var (
	_ driver.BatchRenewer = (*backend)(nil)
	_ driver.Extender     = (*backend)(nil)
	_ driver.Lister       = (*backend)(nil)
	_ driver.Warner       = (*backend)(nil)
	_ driver.Marker       = (*lock)(nil)
	_ driver.Poller       = (*lock)(nil)

	_ optional.Quarantiner = (*backend)(nil)
)

func (b *backend) Capabilities() driver.Capabilities {
	return driver.Capabilities{
		Backend:    "postgres",
		Fencing:    true,
		LockTTL:    true,
		Inspect:    true,
		Marks:      true,
		List:       true,
		MinTTL:     100 * time.Millisecond, // each renewal waits for the disk
		MaxTTL:     10 * 365 * 24 * time.Hour,
		TTLQuantum: time.Millisecond,
	}
}

func (b *backend) Check(ctx context.Context) error {
	err := b.db.setUp(ctx, b.allowPublication)
	if err == nil {
		b.db.wasReady.Store(true)
	}
	return err
}

func (b *backend) NewLock(r driver.Request) driver.Lock {
	return &lock{b: b, name: []byte(r.Name), owner: r.Owner, ttl: r.TTL, metadata: []byte(r.Metadata), waits: r.Waits}
}

func (b *backend) OnWarning(warn func(error)) { b.warn = warn }

func (b *backend) String() string { return b.db.addresses }

func (b *backend) Close(ctx context.Context) error {
	_, err := task.Await(ctx, func() (struct{}, error) {
		b.endSweeps(ctx)
		b.db.close()
		return struct{}{}, nil
	})
	return err
}
