package membackend

import (
	"context"

	"example.com/distlock/driver"
)

// Without this interface, waiters would call Acquire again and again, and get the lock in no particular order.
var _ driver.Queuer = (*lock)(nil)

// Enqueue implements driver.Queuer. It is Acquire, except that a lock that must wait keeps its place.
func (l *lock) Enqueue(ctx context.Context) (number uint64, granted bool, err error) {
	if err := l.store.begin(ctx); err != nil {
		return 0, false, err
	}
	defer l.store.end()
	if err := l.ask(); err != nil {
		return 0, false, err
	}
	if l.state == waiting {
		return 0, false, nil
	}
	return l.number, true, nil
}

// Wait implements driver.Queuer. It blocks the caller's goroutine, since a driver may not run one for each waiter.
// distlock renews the place meanwhile, and releases it if the caller gives up.
func (l *lock) Wait(ctx context.Context) (uint64, error) {
	if err := l.store.begin(ctx); err != nil {
		return 0, err
	}
	waitEnded := l.waitEnded
	l.store.end()

	select {
	case <-waitEnded:
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}

	// A wait also ends if the place expires. So only the state proves a grant.
	l.store.enter()
	defer l.store.end()
	if l.currentState() != holding {
		return 0, driver.ErrNotHeld
	}
	return l.number, nil
}
