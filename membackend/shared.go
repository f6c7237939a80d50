package membackend

import (
	"context"
	"fmt"
	"math"

	"example.com/distlock/driver"
)

var _ driver.Sharer = (*backend)(nil)

// Two limits have a meaning of their own. The others are those of distlock.WithLimit.
const (
	exclusive = 1
	readLock  = math.MaxInt32 // distlock.Shared
)

// NewSharedLock implements driver.Sharer. All kinds of locks wait in one queue, so readers cannot starve a
// writer. queue.hasRoomFor has the rule by which they enter.
func (b *backend) NewSharedLock(r driver.Request, limit int) driver.Lock {
	return &lock{store: b.store, backend: b, request: r, limit: limit}
}

func (l *lock) isShared() bool { return l.limit != exclusive }

// checkLimit refuses a shared lock if those in the queue have another limit. The error must be permanent, and
// name both limits.
func (q *queue) checkLimit(limit int) error {
	if q.sharers == 0 || q.sharedLimit == limit {
		return nil
	}
	err := fmt.Errorf("%w: others have %s, this call has %s", driver.ErrLimit, describeLimit(q.sharedLimit), describeLimit(limit))
	return &driver.PermanentError{Err: err}
}

func describeLimit(limit int) string {
	if limit == readLock {
		return "a read lock"
	}
	return fmt.Sprintf("a limit of %d", limit)
}

// Holders implements driver.Sharer.
func (b *backend) Holders(ctx context.Context, name string) ([]driver.Info, error) {
	if err := b.store.begin(ctx); err != nil {
		return nil, err
	}
	defer b.store.end()
	var infos []driver.Info
	for _, l := range b.store.holders(name) {
		infos = append(infos, l.info())
	}
	return infos, nil
}
