package distlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/attempt"
	"example.com/distlock/internal/lib/core/task"
)

// Once runs fn once for each name, in whichever process calls it first. If fn returns nil, the
// server marks the name as done, and keeps the mark for the time keep. Until then, every call
// of Once for this name returns false and nil without calling fn.
//
// Choose keep longer than the last caller can be late. For a job that runs once per period, use [Repeat].
//
//	ran, err := distlock.Once(ctx, client, "invoices/batch-7", 48*time.Hour, sendInvoices)
//
// fn must return an error if it stops early, such as that of its context. Then the name is not
// marked, and the next caller runs fn again.
//
// If another caller is running fn, Once waits for it, and runs fn if that caller fails, dies or
// loses its lock. So a job that was interrupted runs again. Make sure that this does no harm, for
// example with the fencing token, which is larger then. [WithWait] limits the wait; when it is
// over, the error matches ErrHeld.
//
// The contexts, errors and options are those of [Do]. If Once returns true and an error, the next
// caller may run fn again.
func Once(ctx context.Context, l Locker, name string, keep time.Duration, fn func(ctx context.Context, lock *Lock) error, opts ...LockOption) (ran bool, err error) {
	switch {
	case fn == nil:
		return false, errNoFunc(name)
	case keep < time.Second || keep > maxKeep:
		return false, &Error{Op: "lock", Name: name, Err: invalid("keep", "must be between 1s and %v, got %v", maxKeep, keep)}
	}
	lock, err := l.Lock(ctx, name, append(slices.Clip(opts), standby())...)
	if err != nil {
		return false, err
	}
	err = lock.run(ctx, func(ctx context.Context, lock *Lock) error {
		done, err := mark(ctx, lock, driver.Marker.Marked)
		if done {
			lock.report(Event{Kind: EventDone})
		}
		if done || err != nil {
			return err
		}
		ran = true
		return lock.work(ctx, lock.Name(), func(ctx context.Context, lock *Lock) error {
			if err := fn(ctx, lock); err != nil {
				return err
			}
			late := ctx.Err() != nil // only fn knows whether it has stopped early
			if err := setMark(context.WithoutCancel(ctx), lock, keep); err != nil {
				return fmt.Errorf("not marked as done: %w", err)
			}
			if late {
				lock.report(Event{Kind: EventWarning, Err: errDoneLate})
			}
			return nil
		}, EventDone)
	})
	return ran, err
}

var errDoneLate = errors.New("the job returned nil after its context had ended, and counts as done: if it stops early, it must return an error")

// maxKeep is a limit that all servers allow.
const maxKeep = 100 * 365 * 24 * time.Hour

func setMark(ctx context.Context, lock *Lock, keep time.Duration) error {
	_, err := mark(ctx, lock, func(m driver.Marker, ctx context.Context) (bool, error) { return true, m.Mark(ctx, keep) })
	return err
}

// mark calls f, a method of lock's driver.Marker. It retries after network errors until ctx
// ends or the lock is lost, but not longer than a TTL.
func mark(ctx context.Context, lock *Lock, f func(driver.Marker, context.Context) (bool, error)) (done bool, err error) {
	if lock.isZero() {
		return false, &Error{Op: "once", Err: ErrNotHeld}
	}
	h, c := lock.h, lock.h.c
	m, ok := h.attempt.Marker()
	if !ok {
		return false, h.wrap("once", ErrUnsupported)
	}
	held := lock.Context(ctx)
	requests := c.tasks.Request(held, time.Now().Add(h.attempt.TTL()))
	defer requests.Cancel()
	var grace loginGrace
	var reason error                             // the last error that says more than a timeout
	for fails := 0; held.Err() == nil; fails++ { // the driver needs the lock
		once := requests.Until(time.Now().Add(attempt.Timeout(h.attempt.TTL())))
		var marked bool
		_, err = c.tasks.Call(once, func(ctx context.Context) (err error) {
			marked, err = f(m, ctx)
			return err
		})
		once.Cancel()
		if err == nil {
			return marked, nil
		}
		if !isContextError(err) {
			reason = err
		}
		if errors.Is(err, ErrNotHeld) {
			h.revoke(err)
		}
		if grace.final(&c.check, h.attempt.TTL(), err) || !task.Sleep(requests, c.tasks.Backoff(fails)) {
			break
		}
	}
	switch {
	case lock.Err() != nil:
		return false, lock.Err()
	case held.Err() != nil:
		return false, h.wrap("once", newWaitError(contextError(held), reason))
	case reason != nil && isContextError(err):
		err = fmt.Errorf("%w; previous error: %w", err, reason)
	}
	return false, h.wrap("once", classify(err))
}
