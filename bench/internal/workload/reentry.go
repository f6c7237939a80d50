package workload

import (
	"context"
	"errors"
	"fmt"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
)

// reentry acquires a lock, acquires it again and reports what happened.
func reentry(ctx context.Context, t *target.Target) (results.Reentry, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	c, err := t.Dial(ctx)
	if err != nil {
		return results.Reentry{}, err
	}
	defer c.Close()

	const name = "reentry"
	outer, err := c.Lock(ctx, name)
	if err != nil {
		return results.Reentry{}, err
	}
	defer func() { _ = outer.Unlock() }() // for the early returns; the last Unlock below is checked

	// The context of a lock has no deadline. Without one, a backend that does not support
	// re-entry would wait for itself forever.
	again := func(opts ...distlock.LockOption) (*distlock.Lock, error) {
		ctx, cancel := context.WithTimeout(outer.Context(ctx), 5*time.Second)
		defer cancel()
		return c.Lock(ctx, name, opts...)
	}
	var res results.Reentry
	_, err = again()
	res.Refused = errors.Is(err, distlock.ErrDeadlock)

	same := true
	for try := range 3 { // take the lowest count, since a heartbeat may add a request
		before := t.Requests()
		inner, err := again(distlock.Reentrant())
		if err != nil {
			return res, fmt.Errorf("re-entrant lock: %w", err)
		}
		same = same && inner.Token() == outer.Token()
		if err := inner.Unlock(); err != nil {
			return res, err
		}
		if n := t.Requests() - before; try == 0 || n < res.Requests {
			res.Requests = n
		}
	}
	if results.Registered(t.Backend) {
		res.Requests = results.NotCounted
	}
	stillHeld := outer.Err() == nil
	if err := outer.Unlock(); err != nil {
		return res, err
	}
	next, err := c.TryLock(ctx, name) // succeeds only if the last Unlock released the lock
	if err != nil {
		return res, fmt.Errorf("lock after the last unlock: %w", err)
	}
	res.Counted = same && stillHeld
	return res, next.Unlock()
}
