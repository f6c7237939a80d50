package distlock

import (
	"cmp"
	"context"
	"errors"
	"time"

	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/jobrecord"
)

// A visit is what a replica of Repeat does while it holds the job's lock.
type visit struct {
	*job
	lock  *Lock
	ctx   context.Context // ends with the lock, and at a shutdown
	began time.Time       // decides which period is the present one

	record   jobrecord.Record // with the changes that are not saved yet
	marks    map[int64]bool   // whether periods are settled, by their Unix time in nanoseconds
	failure  error            // of the function, unless that was interrupted
	reported error            // an event has told of it
}

func (j *job) newVisit(ctx context.Context, lock *Lock) *visit {
	return &visit{job: j, lock: lock, ctx: lock.Context(ctx), began: j.now(), marks: map[int64]bool{}}
}

// do calls settle, reports its error, and releases the lock.
func (v *visit) do() (retry time.Time, err error) {
	defer v.lock.unlockLogged()
	if v.warning != nil {
		v.lock.report(Event{Kind: EventWarning, Err: v.warning})
		v.warning = nil
	}
	retry, err = v.settle()
	if task.IsPermanent(err) && !isWrongCall(err) { // the server grants locks, but refuses marks
		err = stalledError{err}
	}
	if err != nil && v.ctx.Err() == nil && !errors.Is(err, v.reported) {
		v.lock.report(Event{Kind: EventStopped, Err: err})
	}
	return retry, err
}

// settle does what is due. If the present period stays open, it returns the time of the next attempt.
func (v *visit) settle() (retry time.Time, err error) {
	if err := v.load(); err != nil {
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
		v.settled = v.began // even if that is earlier: the clock may have been set back
	}
	return retry, v.save(v.ctx)
}

// stopped returns an error if the job's lock is lost, or at a shutdown. The last release of a mark's
// lock may have taken seconds, and another replica may have done the period meanwhile.
func (v *visit) stopped() error { return cmp.Or(v.lock.Err(), v.ctx.Err()) }

// holder returns the metadata of the job's lock.
func (v *visit) holder() string {
	cfg, _ := v.lock.h.c.cfg.forCall(v.opts) // Lock has checked them
	return cfg.metadata
}

// report sends an event about a period.
func (v *visit) report(kind EventKind, due time.Time, err error) {
	v.lock.report(Event{Kind: kind, Name: periodName(v.lock.Name(), due), Err: err})
}

func (v *visit) reportLastSuccess() {
	v.lock.report(Event{Kind: EventLastSuccess, At: cmp.Or(v.record.Success.At, v.record.Created)})
}
