package distlock

import (
	"context"
	"errors"
	"time"

	"example.com/distlock/internal/lib/core/task"
)

// Repeat runs fn once in each period of a schedule, in one of the processes that call it. Call it in each
// replica. It returns when ctx ends.
//
//	err := distlock.Repeat(ctx, client, "invoices", distlock.Every(time.Hour),
//		func(ctx context.Context, lock *distlock.Lock, due time.Time) error {
//			return sendInvoices(ctx, due)
//		})
//
// due is the start of the period, in UTC, and the period ends when the next one begins. fn holds the lock
// called name, so runs never overlap. Its context ends when ctx ends or the lock is lost. If it returns nil
// and the lock is still held, the period is marked as done, as by [Once], under a name such as
// "invoices/2026-12-17T03:00:00Z". So fn must return an error if it stops early, and must not call Unlock.
//
//   - If fn fails, or its process dies, another replica runs the period again. A second run must do no harm.
//     A replica tries again after a pause that grows from a second to about five minutes.
//   - Repeat does not catch up. A period that has ended without a successful run is skipped:
//     after failures, an outage, or a run that took too long. The replica that goes on reports it with
//     [EventSkipped] and a warning in the log.
//   - A replica that starts late runs the present period, unless it is done. But a job whose last 100 periods
//     have no mark counts as new. It logs a warning, and begins with the next period.
//   - A period begins by the clock that is furthest ahead. Clocks may differ by up to ten minutes.
//
// Repeat logs the errors of fn and of the marks, and does not recover a panic. It returns an error only if ctx
// ends at a run that fails, or if the lock has an error that retrying cannot fix. It returns nil when a schedule
// has no further period. The options are those of Lock, without WithWait and WithFixedLease. [WithMaxHold]
// limits a run.
//
// A period must be longer than ten round trips to the server. Otherwise many periods are skipped.
func Repeat(ctx context.Context, l Locker, name string, s Schedule, fn func(ctx context.Context, lock *Lock, due time.Time) error, opts ...LockOption) error {
	j := job{locker: l, name: name, schedule: s, fn: fn, opts: opts, clock: time.Now}
	return j.repeat(ctx)
}

// maxNap limits a sleep. Timers notice neither a suspend nor a change of the wall clock.
const maxNap = 10 * time.Second

// A job is one call of Repeat. At the start of each period, it takes the job's lock and calls settle.
type job struct {
	locker   Locker
	name     string
	schedule Schedule
	fn       func(context.Context, *Lock, time.Time) error
	opts     []LockOption
	clock    func() time.Time // replaced only by tests

	started  time.Time
	settled  time.Time // the periods until then are settled; zero until the server has said so
	finished time.Time // the last period that fn has finished here, even if its mark is missing
	failure  error     // of fn's last run, unless that was interrupted
}

func (j *job) now() time.Time { return j.clock().UTC() }

func (j *job) prepare() (err error) {
	const maxSuffix = len("/2006-01-02T15:04:05.999999999Z" + newSuffix)
	if j.fn == nil {
		return invalid("fn", "must not be nil")
	}
	if len(j.name) > maxNameBytes-maxSuffix {
		return invalid("Name", "must have at most %d bytes for Repeat, got %d", maxNameBytes-maxSuffix, len(j.name))
	}
	if j.opts, err = standbyOptions("Repeat", j.opts); err != nil {
		return err
	}
	if cfg, _ := new(config).forCall(j.opts); cfg.fixed > 0 { // it could end before fn is called, again and again
		return invalid("WithFixedLease", "is not for Repeat: to limit a run, use WithMaxHold")
	}
	j.started = j.now()
	return checkSchedule(j.schedule, j.started)
}

func (j *job) repeat(ctx context.Context) error {
	if err := j.prepare(); err != nil {
		return &Error{Op: "lock", Name: j.name, Err: err}
	}
	const minPause, maxPause = time.Second, 5 * time.Minute
	for pause := minPause; ; {
		lock, err := standBy(ctx, j.locker, j.name, j.opts)
		switch {
		case ctx.Err() != nil && isContextError(err):
			return nil
		case err != nil:
			return err
		}
		began := j.now()
		j.failure = nil
		settleErr := j.settle(ctx, lock, began)
		next, more := nextPeriod(j.schedule, began)
		switch {
		case ctx.Err() != nil:
			return j.failure
		case settleErr == nil && !more:
			return nil
		case settleErr == nil:
			pause = minPause
		case j.failure == nil && (errors.Is(settleErr, ErrInvalid) || errors.Is(settleErr, ErrUnsupported)):
			return settleErr
		default:
			if retry := j.now().Add(task.About(pause)); !more || retry.Before(next) {
				next, pause = retry, min(2*pause, maxPause)
			} else {
				pause = minPause
			}
		}
		if !j.sleep(ctx, lock, began, next) {
			return nil
		}
	}
}

// sleep waits until the wall clock shows the time until, or is set back before since. It also returns when
// lock's Client is closed, which the next call of Lock reports. It returns false if ctx has ended.
func (j *job) sleep(ctx context.Context, lock *Lock, since, until time.Time) bool {
	for now := j.now(); now.Before(until) && !now.Before(since) && !lock.closed(); now = j.now() {
		if !lock.sleep(ctx, min(until.Sub(now), maxNap)) {
			return false
		}
	}
	return true
}
