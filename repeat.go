package distlock

import (
	"cmp"
	"context"
	"errors"
	"time"

	"example.com/distlock/internal/lib/core/clock"
	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/jobrecord"
)

// Repeat runs fn once in each period of a schedule, in one of the processes that call it. Call it in each
// replica. It returns when ctx ends, but first tries to mark a run that has succeeded, as [Once] does.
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
//     The server counts the attempts of all replicas. The pause between them grows to about five minutes after
//     errors, and to four hours after crashes. [WithMaxAttempts] limits them.
//   - Repeat does not catch up. A period that has ended without a successful run is skipped:
//     after failures, an outage, or a run that took too long. The replica that goes on reports it with
//     [EventSkipped] and a warning in the log.
//   - A replica that starts late runs the present period, unless it is done. But a job whose last 100 periods
//     have no mark counts as new. It logs a warning, and begins with the next period.
//   - A changed schedule begins with its next time. While replicas have different schedules, the times of both run.
//     If a change costs a run, that is reported as skipped.
//   - A period begins by the clock that is furthest ahead. Clocks may differ by up to ten minutes.
//
// Repeat logs the errors of fn and of the marks, and does not recover a panic. It returns an error only if ctx
// ends at a run that fails, or if the lock has an error that retrying cannot fix. It returns nil when a schedule
// has no further period. The options are those of Lock, without WithWait and WithFixedLease. [WithMaxHold]
// limits a run.
//
// Like [Lead], Repeat outlasts missing tables and late credentials once the server has accepted its Client.
//
// A period must be longer than twenty round trips to the server. Otherwise many periods are skipped.
func Repeat(ctx context.Context, l Locker, name string, s Schedule, fn func(ctx context.Context, lock *Lock, due time.Time) error, opts ...LockOption) error {
	j := job{locker: l, name: name, schedule: s, fn: fn, opts: opts, clock: time.Now}
	return j.repeat(ctx)
}

const (
	// maxNap limits a sleep. Timers notice neither a suspend nor a change of the wall clock.
	maxNap = 10 * time.Second
	// maxAbsence limits the time between visits, so that the record soon has the schedule that remains after a deploy.
	maxAbsence = 5 * time.Minute
)

// A job is one call of Repeat. It takes the job's lock for a visit whenever a period or an attempt is due.
type job struct {
	locker      Locker
	name        string
	schedule    Schedule
	fn          func(context.Context, *Lock, time.Time) error
	opts        []LockOption
	maxAttempts int
	clock       func() time.Time // replaced only by tests

	started time.Time
	warning error            // about the schedule, until it is reported
	settled time.Time        // the periods until then are settled; zero until the server has said so
	known   jobrecord.Record // as last read or written
	last    outcome          // of this replica's last attempt
	unsaved bool             // the record lacks that outcome

	waitsAfter jobrecord.Attempt // the last one that this replica has found failed
	waitsUntil time.Time
}

// since returns the time after which this replica knows that the periods of its schedule were due.
func (j *job) since() time.Time { return cmp.Or(j.settled, j.started) }

func (j *job) witnessed(due time.Time) bool { return due.After(j.since()) }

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
	cfg, _ := new(config).forCall(j.opts)
	if cfg.fixed > 0 { // it could end before fn is called, again and again
		return invalid("WithFixedLease", "is not for Repeat: to limit a run, use WithMaxHold")
	}
	j.maxAttempts, j.opts = cfg.maxAttempts, append(j.opts, noMaxAttempts())
	j.started = j.now()
	return checkSchedule(j.schedule, j.started)
}

func (j *job) repeat(ctx context.Context) error {
	if err := j.prepare(); err != nil {
		return &Error{Op: "lock", Name: j.name, Err: err}
	}
	j.warning = checkDaylightSaving(j.schedule, j.started)
	const minPause = time.Second
	for pause := minPause; ; { // after a visit that has failed
		lock, err := standBy(ctx, j.locker, j.name, j.opts)
		switch {
		case ctx.Err() != nil && isContextError(err):
			return nil
		case err != nil:
			return err
		}
		v := j.newVisit(ctx, lock)
		retry, err := v.do()
		next, _ := nextPeriod(j.schedule, v.began)
		if err == nil || !j.last.ended.Before(v.began) { // attempts have their own pauses
			pause = minPause
		}
		switch {
		case ctx.Err() != nil:
			return v.failure
		case isWrongCall(err):
			return err
		case isStalled(err):
			retry = j.now().Add(task.Jitter(reportGap))
		case err != nil:
			retry, pause = j.now().Add(task.About(pause)), min(2*pause, maxErrorPause)
		case retry.IsZero() && next.IsZero():
			return nil
		}
		if !next.IsZero() && next.Before(retry) { // each period begins afresh
			pause = minPause
		}
		next = clock.Earlier(clock.Earlier(next, retry), j.now().Add(task.Jitter(maxAbsence)))
		if !j.sleep(ctx, lock, v.began, next) {
			return nil
		}
	}
}

func isWrongCall(err error) bool { return errors.Is(err, ErrInvalid) || errors.Is(err, ErrUnsupported) }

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
