package repeat

import (
	"cmp"
	"context"
	"time"

	"example.com/distlock/internal/jobrecord"
)

// A visit is what a replica of Repeat does while it holds the job's lock.
type visit struct {
	*Job
	lock  Lock
	ctx   context.Context // ends with the lock, and at a shutdown
	open  context.Context // ends when the Client begins to close
	began time.Time       // decides which period is the present one

	record   jobrecord.Record // with the changes that are not saved yet
	stored   Mark             // that has the record
	marks    map[int64]bool   // whether periods are settled, by their Unix time in nanoseconds
	failure  error            // of the function, unless that was interrupted
	reported error            // an event has told of it
}

// A Result says how a visit has ended.
type Result struct {
	Began     time.Time
	Next      time.Time // the start of the next period; zero if there is none
	Retry     time.Time // of the next attempt; zero if the present period is settled
	Attempted bool      // the function was called
	Failure   error     // of the function, unless that was interrupted
	Reported  error     // an event has told of it
}

// Visit does what is due. ctx must end with the lock, and with open. The error is not that of the job's function.
func (j *Job) Visit(ctx, open context.Context, lock Lock) (Result, error) {
	v := &visit{Job: j, lock: lock, ctx: ctx, open: open, began: j.Now(), marks: map[int64]bool{}}
	if !j.checked { // not in New, where a thousand jobs would take the CPU at once
		j.checked = true
		if err := checkDaylightSaving(j.schedule, j.started); err != nil {
			lock.Warn("", err)
		}
	}
	retry, err := v.settle()
	if j.idle = nil; err == nil && j.known.Attempt.Period.IsZero() && j.known.Dropped.IsZero() {
		j.idle = v
	}
	next, _ := nextPeriod(j.schedule, v.began)
	return Result{v.began, next, retry, !j.last.ended.Before(v.began), v.failure, v.reported}, err
}

// StillIdle reports whether another visit in this period would do nothing. It reads the record once, without a lock.
func (j *Job) StillIdle(ctx context.Context) bool {
	if j.idle == nil {
		return false
	}
	copies, err := j.idle.stored.Peek(ctx)
	if err != nil || jobrecord.Latest(copies...).Version != j.known.Version {
		return false
	}
	j.idle.reportLastSuccess()
	return true
}

// settle does what is due. If the present period stays open, it returns the time of the next attempt.
func (v *visit) settle() (retry time.Time, err error) {
	if err := v.load(); err != nil {
		return retry, err
	}
	if err := v.reviewClocks(); err != nil {
		return retry, err
	}
	if err := v.reviewAttempt(); err != nil {
		return retry, err
	}
	present, err := v.skipToPresent()
	if err != nil {
		return retry, err
	}
	if err := v.updatePlan(present.IsZero()); err != nil {
		return retry, err
	}
	if err := v.skipDropped(present); err != nil {
		return retry, err
	}
	v.reportLastSuccess() // now, since the run may hang
	if !present.IsZero() {
		if retry, err = v.try(present); err != nil {
			return retry, err
		}
	}
	if retry.IsZero() {
		v.settled = v.began
	}
	return retry, v.save(v.ctx)
}

// stopped returns an error if the job's lock is lost, or at a shutdown. The last release of a mark's
// lock may have taken seconds, and another replica may have done the period meanwhile.
func (v *visit) stopped() error { return cmp.Or(v.lock.Err(), v.ctx.Err()) }

func (v *visit) warn(due time.Time, err error) { v.lock.Warn(suffix(due), err) }

func (v *visit) reportLastSuccess() {
	v.lock.LastSuccess(cmp.Or(v.record.Success.At, v.record.Created))
}
