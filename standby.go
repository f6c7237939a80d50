package distlock

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/optional"
)

// Repeat and Lead run in every replica, so an error that ends them stops the work for good. This file lets them
// outlast failures that can pass without a restart, and reports those for as long as they last.

// reportGap limits the pause between two reports. The alert DistlockRequestsFail needs one a minute.
const reportGap = 30 * time.Second

// standBy is Lock for Repeat and Lead. It calls Lock again after a permanent error from which the Client may recover.
// It pauses outside of Lock, so that other callers for the same name get their turn.
func standBy(ctx context.Context, l Locker, name string, opts []LockOption) (*Lock, error) {
	backoff := task.Backoff{First: time.Second, Max: reportGap, Factor: 2}
	for pause := backoff.First; ; pause = backoff.Next(pause) {
		call := new(standbyCall)
		lock, err := l.Lock(ctx, name, append(slices.Clip(opts), call)...)
		c := call.recovering.Load()
		if err == nil || c == nil {
			return lock, err
		}
		if call.answered.Load() {
			pause = backoff.First
		}
		if !c.sleep(ctx, task.Jitter(pause)) {
			return nil, ctx.Err()
		}
	}
}

// A standbyCall tells standBy how its call of Lock has failed. It is an option, so that it reaches the Client behind
// any Locker, even one that replaces errors.
type standbyCall struct {
	recovering atomic.Pointer[Client] // nil if the error is final
	answered   atomic.Bool            // the server had worked during the call
}

func (s *standbyCall) applyLock(c *lockConfig) { c.standbyCall = s }

// standbyRetries reports whether err is permanent, and standBy will call Lock again all the same.
func (a *acquisition) standbyRetries(err error) bool {
	return a.cfg.standbyCall != nil && task.IsPermanent(err) && a.c.check.passed.Load() && a.c.mayRecover(err)
}

func (c *Client) mayRecover(err error) bool {
	return slices.ContainsFunc(c.recoverers, func(r optional.Recoverer) bool { return r.MayRecover(err) })
}

// askForRetry tells standBy to call again, and returns the error of this call.
func (a *acquisition) askForRetry(err error) error {
	a.cfg.standbyCall.answered.Store(a.admitted)
	a.cfg.standbyCall.recovering.Store(a.c)
	return stalledError{err}
}

// reportOutage repeats the EventWaiting of standBy while its requests fail. Late credentials can look like an
// outage: a provider fails, or etcd or ZooKeeper refuses a certificate.
func (a *acquisition) reportOutage(err error) {
	if a.cfg.standbyCall != nil && a.why.stillFailing() {
		a.reportWaiting(stalledError{err})
	}
}

// A stalledError keeps Repeat or Lead from working. No caller gets it, so it is logged at level Error.
type stalledError struct{ error }

func (e stalledError) Unwrap() error { return e.error }

func isStalled(err error) bool {
	_, ok := errors.AsType[stalledError](err)
	return ok
}

// sleep waits for d, the end of ctx, or Close. It returns false if ctx has ended.
func (c *Client) sleep(ctx context.Context, d time.Duration) bool {
	open := c.tasks.Request(ctx, time.Time{})
	defer open.Cancel()
	task.Sleep(open, d)
	return ctx.Err() == nil
}
