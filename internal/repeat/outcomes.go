package repeat

import (
	"context"
	"errors"
	"fmt"
	"time"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/jobrecord"
)

// This file records how the attempts of Repeat have ended. An attempt that the next holder of the job's lock finds
// still running counts as a crash, until its replica comes back with the outcome.

// An outcome is what a replica knows of its own attempt.
type outcome struct {
	attempt jobrecord.Attempt
	ended   time.Time // zero if the function was not called
	err     error
	pause   time.Duration // before the next attempt
}

func (o outcome) succeeded() bool { return !o.ended.IsZero() && o.err == nil }

// saveOutcome puts the outcome of this replica's attempt into the record, even at a shutdown. Otherwise the next
// replica would take it for a crash.
func (v *visit) saveOutcome() error {
	if !v.unsaved {
		return nil
	}
	a, own := &v.record.Attempt, v.last
	latest := own.attempt.Is(*a)
	if takenOver := !latest || !a.Running; takenOver && own.err != nil { // it was no crash after all
		v.record.Crashes = max(v.record.Crashes-1, 0)
	}
	switch {
	case latest && own.err != nil:
		v.fail(own.ended, own.err, own.pause)
	case latest && a.Running && own.ended.IsZero():
		a.Number, a.Running = a.Number-1, false
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(v.ctx))
	defer cancel()
	defer context.AfterFunc(v.ctx, func() {
		task.Sleep(ctx, saveTimeout)
		cancel()
	})()
	err := v.save(v.lock.Context(ctx))
	v.unsaved = err != nil
	return err
}

// reviewAttempt completes what an earlier holder of the job's lock has left: this replica, or one that has crashed.
func (v *visit) reviewAttempt() error {
	if v.unsaved {
		if err := v.resume(); err != nil {
			return err
		}
	}
	a := &v.record.Attempt
	if a.Period.IsZero() {
		return nil
	}
	if settled, err := v.checkSettled(a.Period); settled || err != nil || !a.Running {
		return err
	}
	a.Takeovers++
	v.record.Crashes++
	var pause time.Duration
	if a.Takeovers > 1 || v.record.Crashes > 2 { // a period's first takeover is immediate, unless the job keeps crashing
		pause = max(pauseAfter(a.Number, errorBackoff), pauseAfter(v.record.Crashes, crashBackoff))
	}
	v.fail(v.Now(), errNoResult, pause)
	v.warn(a.Period, fmt.Errorf("attempt %d by %q has %w", a.Number, a.By, errNoResult))
	return nil
}

var errNoResult = errors.New(jobrecord.NoResult)

// resume saves an outcome that an earlier visit could not save. After a success, the mark may be missing too.
func (v *visit) resume() error {
	if v.last.succeeded() {
		settled, err := v.checkSettled(v.last.attempt.Period)
		if !settled && err == nil {
			err = v.markLate()
		}
		if err != nil {
			return err
		}
		if v.last.attempt.Period.After(v.record.Success.Period) { // it was skipped meanwhile, but the work is done
			v.succeed()
		}
	}
	return v.saveOutcome()
}

// markLate marks the period of this replica's attempt, which has succeeded in an earlier visit.
func (v *visit) markLate() error {
	period, err := v.lock.Reserve(v.ctx, suffix(v.last.attempt.Period))
	if err != nil {
		return err
	}
	defer period.Release()
	return v.run(period)
}

// succeed makes this replica's attempt the last success.
func (v *visit) succeed() {
	v.record.Success = jobrecord.Result{Period: v.last.attempt.Period, At: v.last.ended, By: v.last.attempt.By}
	v.record.Crashes = 0
	v.reportLastSuccess()
}

// fail ends the attempt on record.
func (v *visit) fail(at time.Time, err error, pause time.Duration) {
	a := &v.record.Attempt
	a.Running, a.Retry = false, at.Add(pause)
	v.record.Failure = jobrecord.Result{Period: a.Period, At: at, By: a.By, Error: jobrecord.Reason(fmt.Sprint(err))}
}
