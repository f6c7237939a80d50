package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
)

// waitAndRun waits up to the time of -wait for the lock.
func (j *job) waitAndRun(ctx context.Context, client *distlock.Client) (err error) {
	if j.once > 0 {
		err = j.callOnce(ctx, client, j.run, distlock.WithWait(j.wait))
	} else {
		err = distlock.Do(ctx, client, j.name, j.run, distlock.WithWait(j.wait), j.sharing())
	}
	if !j.ran && !errors.Is(err, distlock.ErrHeld) && ctx.Err() == nil {
		return j.url.Explain(err, j.wait)
	}
	if !errors.Is(err, distlock.ErrHeld) || errors.Is(err, distlock.ErrLimit) || ctx.Err() != nil {
		return err
	}
	info, down := client.Inspect(ctx, j.name)
	if down != nil && !isRefusal(down) { // since it reported a holder
		return fmt.Errorf("the lock server stopped answering during the wait: %w", down)
	}
	info.Waiters = 0 // they may still include this run
	err = fmt.Errorf("lock %q is still held by %s after -wait %v", j.name, holderOf(info), j.wait)
	if j.shared && info.Sharers > 0 && info.Limit == 0 { // readers alone do not keep a reader out
		err = fmt.Errorf("%w; this run was behind a writer", err)
	}
	return &statusError{exitHeld, err}
}

// runOnce waits for the lock as long as the server keeps reporting a holder. It gives up after the time of
// patience without such a report. So a short outage at night does not cost the job, and during a long
// one cron does not start more and more waiters.
func (j *job) runOnce(ctx context.Context, client *distlock.Client) error {
	wait, giveUp := context.WithCancel(ctx)
	defer giveUp()
	watch, stopWatching := context.WithCancel(ctx)
	var down error
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		if down = j.awaitSilence(watch, client); watch.Err() == nil {
			giveUp()
		}
	}()
	err := j.callOnce(wait, client, func(ctx context.Context, lock *distlock.Lock) error {
		stopWatching()
		return j.run(ctx, lock)
	})
	stopWatching()
	<-watched
	if err == nil || j.ran || ctx.Err() != nil {
		return err
	}
	if wait.Err() != nil {
		if down = cmp.Or(down, err); !errors.Is(err, distlock.ErrHeld) { // otherwise the URL has worked
			down = j.url.Explain(down, j.patience())
		}
		return &statusError{exitServer, fmt.Errorf("gave up on the lock server after %v: %w", j.patience(), down)}
	}
	return j.url.Explain(err, 0) // not a timeout
}

// callOnce calls Once, but ctx ends only the wait. After that, run alone knows whether the job has finished.
func (j *job) callOnce(ctx context.Context, client *distlock.Client, run func(context.Context, *distlock.Lock) error, opts ...distlock.LockOption) error {
	wait, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancel(nil)
	detach := context.AfterFunc(ctx, func() { cancel(context.Cause(ctx)) })
	defer detach()
	_, err := distlock.Once(wait, client, j.name, j.once, func(work context.Context, lock *distlock.Lock) error {
		if !detach() {
			return ctx.Err()
		}
		return run(work, lock)
	}, opts...)
	return err
}

// patience is two TTLs. If the server turns out to be in quarantine, in which nobody has the lock, it grows by the
// longest pause.
func (j *job) patience() time.Duration {
	patience := 2 * min(j.ttl, math.MaxInt64/4)
	if j.paused.Load() {
		patience += min(j.quarantine.AfterPromotion(), math.MaxInt64/2)
	}
	return patience
}

// awaitSilence returns when ctx ends, or the server has reported no holder for the time of patience. The
// error is that of the last request.
func (j *job) awaitSilence(ctx context.Context, client *distlock.Client) (err error) {
	for heard := time.Now(); time.Since(heard) < j.patience() && ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-time.After(j.ttl / 6):
		}
		var info distlock.Info
		if info, err = client.Inspect(ctx, j.name); info.Held || isRefusal(err) {
			heard = time.Now()
		}
	}
	return err
}

// isRefusal reports whether err is an answer of the server, which may allow locking but not Inspect.
func isRefusal(err error) bool { return errors.As(err, new(*driver.PermanentError)) }
