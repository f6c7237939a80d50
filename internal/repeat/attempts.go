package repeat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/jobrecord"
)

// This file runs the present period of Repeat. Attempts are counted in the job's record before the function is called,
// so the pauses between them grow across replicas and restarts.

var (
	errorBackoff = task.Backoff{First: 2 * time.Second, Max: 5 * time.Minute, Factor: 2}
	crashBackoff = task.Backoff{First: time.Minute, Max: 4 * time.Hour, Factor: 4} // each crash may have cost a replica
)

// pauseAfter returns the pause after the nth error or crash. There is none after the first.
func pauseAfter(n int, backoff task.Backoff) time.Duration {
	if n <= 1 {
		return 0
	}
	pause := backoff.Pause(n - 2)
	return pause - rand.N(pause/10) // jobs that fail together should not retry in step
}

// try makes an attempt at the present period if it is time for one. It returns the time of the next, or zero if the
// period is settled.
func (v *visit) try(due time.Time) (retry time.Time, err error) {
	a := &v.record.Attempt
	switch { // the attempt on record may be that of another schedule
	case a.Period.After(due): // its replicas go on with a new count
		*a = jobrecord.Attempt{}
	case a.Period.Before(due) && !a.Period.IsZero(): // its period ends now
		if err := v.skip(a.Period); err != nil {
			return retry, err
		}
	}
	if !v.exhausted() && !v.nextAttempt().After(v.Now()) {
		if done, err := v.attempt(due); done || err != nil {
			return retry, err
		}
	}
	if v.exhausted() && v.stopped() == nil {
		return retry, v.giveUp(due)
	}
	return v.nextAttempt(), nil
}

func (v *visit) exhausted() bool {
	return v.maxAttempts > 0 && v.record.Attempt.Number >= v.maxAttempts
}

func (v *visit) giveUp(due time.Time) error {
	failure := &v.record.Failure
	v.warn(due, fmt.Errorf("the period is given up after attempt %d by %q, because of WithMaxAttempts; %s",
		v.record.Attempt.Number, failure.By, failure.Error))
	failure.Error = jobrecord.GivenUp
	return v.skip(due)
}

// nextAttempt returns when this replica may follow the attempt on record.
//
// A failure may be the fault of one replica, so all must get their turn. One whose clock is behind waits no longer than
// the pause itself, and one that has failed in this period waits a little longer.
func (v *visit) nextAttempt() time.Time {
	a, now := v.record.Attempt, v.Now()
	if a.Number == 0 {
		return now
	}
	if v.waitsAfter != a {
		pause := max(a.Retry.Sub(v.record.Failure.At), 0)
		v.waitsAfter, v.waitsUntil = a, clock.Earlier(a.Retry, now.Add(pause))
		if v.last.err != nil && v.last.attempt.Period.Equal(a.Period) {
			v.waitsUntil = v.waitsUntil.Add(task.Jitter(max(pause/20, 3*time.Second/2)))
		}
	}
	return v.waitsUntil
}

// attempt records an attempt, calls the function, and records the outcome. The error is not that of the function.
func (v *visit) attempt(due time.Time) (done bool, err error) {
	period, err := v.lock.Reserve(v.ctx, suffix(due))
	if err != nil {
		return false, err
	}
	defer period.Release()
	a := &v.record.Attempt
	a.Period, a.Number, a.Began, a.By, a.Running, a.Retry = due, a.Number+1, v.Now(), v.lock.Holder(), true, time.Time{}
	if a.Number == 1 && !due.After(v.record.Dropped) { // this run takes its place
		v.record.Dropped = time.Time{}
	}
	v.last, v.unsaved = outcome{attempt: *a}, true
	if err := cmp.Or(v.save(v.ctx), v.stopped()); err != nil {
		return false, cmp.Or(err, v.saveOutcome()) // takes the attempt back
	}
	if err := v.run(period); err != nil && v.last.succeeded() { // the next visit sets the mark
		return false, err
	}
	return v.last.succeeded(), v.saveOutcome()
}

// run calls the function for this replica's attempt, unless it has succeeded before, and marks the period as done.
func (v *visit) run(period Reservation) error {
	due := v.last.attempt.Period
	v.reported = v.lock.Work(suffix(due), func() error {
		if v.last.ended.IsZero() {
			v.call(due, period)
		}
		if v.last.err != nil {
			return cmp.Or(v.failure, v.last.err)
		}
		if err := v.markDone(due, period); err != nil {
			return fmt.Errorf("not marked as done: %w", err)
		}
		v.succeed()
		return nil
	})
	return v.reported
}

// call calls the function. The outcome is a success only if that returns nil before its context ends: later it may
// have stopped early.
func (v *visit) call(due time.Time, period Reservation) {
	next, _ := nextPeriod(v.schedule, v.Now())
	if end, ok := nextPeriod(v.schedule, next); ok && !next.IsZero() { // if it hangs, nobody else would notice
		defer time.AfterFunc(end.Sub(v.Now()), func() { v.warn(due, errLongRun) }).Stop()
	}
	saved := make(chan struct{})
	stop := context.AfterFunc(v.open, func() { // Close does not wait long for the function
		defer close(saved)
		v.last.ended, v.last.err = v.Now(), ErrShutdown
		_ = v.saveOutcome() // if this fails, the attempt counts as a crash
	})
	defer stop()
	// An interrupted run gets no mark. If it hangs, it must not keep the period from the job's next holder.
	keepPeriod := context.AfterFunc(v.ctx, period.Release)
	err := v.lock.Call(period.Carry(v.ctx), due)
	keepPeriod()
	if !task.Interrupted(v.ctx, err) {
		v.failure = err
	}
	switch {
	case !stop():
		<-saved
	case v.open.Err() != nil, v.ctx.Err() != nil && v.lock.Err() == nil:
		v.last.ended, v.last.err = v.Now(), ErrShutdown
	default:
		v.last.ended, v.last.err = v.Now(), cmp.Or(err, v.lock.Err())
		v.last.pause = pauseAfter(v.last.attempt.Number, errorBackoff)
	}
}

var errLongRun = errors.New("the run takes so long that later periods are skipped; if it hangs, restart the process, and set WithMaxHold")
