package distlock

import (
	"context"
	"errors"
	"slices"
	"time"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/optional"
)

// Repeat and Lead run in every replica, so an error that ends them stops the work for good. This file lets them
// outlast failures that can pass without a restart, and reports those for as long as they last.

// reportGap limits the pause between two reports. The alert DistlockRequestsFail needs one a minute.
const reportGap = 30 * time.Second

// standBy is Lock for Repeat and Lead. It calls Lock again after a permanent error from which the Client may recover.
// It pauses outside of Lock, so that other callers for the same name get their turn.
func standBy(ctx context.Context, l Locker, name string, p priority, opts []LockOption) (*Lock, error) {
	backoff := task.Backoff{First: time.Second, Max: reportGap, Factor: 2}
	for pause := backoff.First; ; pause = backoff.Next(pause) {
		advice := new(retryAdvice)
		lock, err := l.Lock(ctx, name, append(slices.Clip(opts), policy{priority: p, standby: true, retry: advice})...)
		c := advice.recovering.Load()
		if err == nil || c == nil {
			return lock, err
		}
		if advice.answered.Load() {
			pause = backoff.First
		}
		if !c.sleep(ctx, task.Jitter(pause)) {
			return nil, ctx.Err()
		}
	}
}

// standbyConfig applies the options of a function that stands by until its context ends.
func standbyConfig(function string, opts []LockOption) (lockConfig, error) {
	cfg, err := new(config).forCall(opts)
	if err == nil && cfg.wait > 0 {
		err = invalid("WithWait", "is not for %s, which stands by until its context ends", function)
	}
	return cfg, err
}

func (c *Client) mayRecover(err error) bool {
	return slices.ContainsFunc(c.recoverers, func(r optional.Recoverer) bool { return r.MayRecover(err) })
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
