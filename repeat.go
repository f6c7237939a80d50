package distlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"example.com/distlock/driver"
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
// called name, so runs never overlap. Its context ends when ctx ends or the lock is lost. If it returns nil,
// the period is marked as done, as by [Once], under a name such as "invoices/2026-12-17T03:00:00Z". So fn must
// return an error if it stops early.
//
//   - If fn fails, or its process dies, another replica runs the period again. A second run must do no harm.
//     A replica tries again after a pause that grows from about a second to five minutes.
//   - Only the present period is ever started. One that has ended without a successful run is skipped:
//     after failures, an outage, or a run that took too long. The replica that goes on reports it with
//     [EventSkipped] and a warning in the log.
//   - A replica that starts late runs the present period, unless it is done. But a job whose last 100 periods
//     have no mark counts as new. It logs a warning, and begins with the next period.
//   - A period begins by the clock that is furthest ahead. Clocks may differ by up to ten minutes.
//
// Repeat logs the errors of fn, and does not recover its panics. It returns an error only if fn fails
// after ctx has ended, or if the lock has an error that retrying cannot fix. It returns nil when a schedule
// has no further period. The options are those of Lock, without WithWait and WithFixedLease. [WithMaxHold]
// limits a run.
func Repeat(ctx context.Context, l Locker, name string, s Schedule, fn func(ctx context.Context, lock *Lock, due time.Time) error, opts ...LockOption) error {
	j := job{locker: l, name: name, schedule: s, fn: fn, opts: opts, clock: time.Now}
	return j.repeat(ctx)
}

const (
	recorded = 100              // how many periods a mark lasts
	maxSkew  = 10 * time.Minute // and how much longer, for replicas whose clocks are behind

	// maxNap limits a sleep. Timers notice neither a suspend nor a change of the wall clock.
	maxNap = 10 * time.Second
)

// A job is one call of Repeat.
//
// A period is settled when it has a mark: it was done, or was reported as skipped. Whoever holds the
// job's lock settles the periods in order, so the search for open ones can stop at the latest mark. Skipped
// periods get a mark too. Otherwise each replica would report them, and one whose clock is behind would run them.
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

// periodName returns the name of the lock and the mark of a period. For an event, pass the name of the
// job's lock, which includes the namespace.
func periodName(job string, due time.Time) string { return job + "/" + stamp(due) }

func stamp(t time.Time) string { return t.Format(time.RFC3339Nano) }

func (j *job) prepare() (err error) {
	const maxSuffix = len("/2006-01-02T15:04:05.999999999Z")
	if j.fn == nil {
		return invalid("fn", "must not be nil")
	}
	if len(j.name) > maxNameBytes-maxSuffix {
		return invalid("Name", "must have at most %d bytes for Repeat, got %d", maxNameBytes-maxSuffix, len(j.name))
	}
	if j.opts, err = standbyOptions("Repeat", j.opts); err != nil {
		return err
	}
	if cfg, _ := new(config).forCall(j.opts); cfg.fixed > 0 { // fn could not renew the period's lock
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
		lock, err := j.locker.Lock(ctx, j.name, j.opts...)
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
			if retry := j.now().Add(pause/2 + rand.N(pause)); !more || retry.Before(next) {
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

// settle runs the period that is present at the time now, unless it is settled. Before that, it skips the open ones
// that have ended. lock is the job's, and settle releases it.
//
// Each step gets the whole time of WithMaxHold. Otherwise a long search for marks would be cut short
// again and again, and the job would never run.
func (j *job) settle(ctx context.Context, lock *Lock, now time.Time) error {
	defer func() { _ = lock.Unlock() }() // the Client logs a loss or a failed release
	ctx = lock.Context(ctx)
	if j.settled.After(now) { // the clock was set back
		j.settled = now
	}
	open, err := j.open(ctx, lock, now)
	if err != nil {
		return reportFailure(ctx, lock, err)
	}
	for i, due := range open {
		lock.restartMaxHold()
		if i == len(open)-1 || due.Equal(j.finished) {
			err = j.run(ctx, lock, due)
		} else {
			err = reportFailure(ctx, lock, j.pass(ctx, due, Event{Kind: EventSkipped}))
		}
		if err != nil {
			return err
		}
		j.settled = due
	}
	j.settled = now
	return nil
}

// open returns the periods until now that are not settled, and reports those that are too old to tell.
func (j *job) open(ctx context.Context, lock *Lock, now time.Time) ([]time.Time, error) {
	periods := latestPeriods(j.schedule, j.settled, now)
	for i, due := range slices.Backward(periods) {
		lock.restartMaxHold()
		if marked, err := j.marked(ctx, due); marked || err != nil {
			return periods[i+1:], err
		}
	}
	since := cmp.Or(j.settled, j.started)
	if first, ok := nextPeriod(j.schedule, since); ok && len(periods) > 0 && first.Before(periods[0]) {
		lock.report(Event{Kind: EventSkipped, Name: periodName(lock.Name(), first), Err: fmt.Errorf("so were all periods before %s", stamp(periods[0]))})
	}
	for i, due := range slices.Backward(periods) {
		if !due.After(since) {
			// A new job must not repeat the work of the program that it replaces. The mark tells other replicas where it begins.
			err := fmt.Errorf("the job is new, or has not run for %d periods: it begins with the period after this one", recorded)
			return periods[i+1:], j.pass(ctx, due, Event{Kind: EventWarning, Err: err})
		}
	}
	return periods, nil
}

func (j *job) marked(ctx context.Context, due time.Time) (marked bool, err error) {
	err = Do(ctx, j.locker, periodName(j.name, due), func(ctx context.Context, period *Lock) (err error) {
		marked, err = mark(ctx, period, driver.Marker.Marked)
		return err
	}, j.opts...)
	return marked, err
}

// pass marks a period without running it. It reports why first, so that a crash cannot lose the report.
func (j *job) pass(ctx context.Context, due time.Time, why Event) error {
	return Do(ctx, j.locker, periodName(j.name, due), func(ctx context.Context, period *Lock) error {
		period.report(why)
		return setMark(ctx, period, keepFor(j.schedule, due, j.now()))
	}, append(slices.Clip(j.opts), WithMetadata("not run"))...)
}

// run calls fn for the period due, and marks it as done.
func (j *job) run(ctx context.Context, lock *Lock, due time.Time) error {
	ran, err := Once(ctx, j.locker, periodName(j.name, due), keepFor(j.schedule, due, j.now()), func(ctx context.Context, period *Lock) error {
		if due.Equal(j.finished) {
			return nil
		}
		defer j.warnIfLong(lock, due)()
		lock.beginScope()
		defer lock.endScope() // waiting for the period's mark or release is no overrun
		err := j.fn(ctx, lock, due)
		switch {
		case err != nil && !interrupted(ctx, err):
			j.failure = err
		case err == nil && period.Err() == nil:
			j.finished = due
		}
		return err
	}, j.opts...)
	if !ran {
		return reportFailure(ctx, lock, err)
	}
	return err
}

// warnIfLong warns when the run of due has cost the next period, unless stop is called before. If the
// run hangs, nobody else would notice.
func (j *job) warnIfLong(lock *Lock, due time.Time) (stop func() bool) {
	next, _ := nextPeriod(j.schedule, due)
	end, ok := nextPeriod(j.schedule, next)
	if next.IsZero() || !ok {
		return func() bool { return false }
	}
	err := errors.New("the run takes so long that later periods are skipped")
	return time.AfterFunc(end.Sub(j.now()), func() { lock.report(Event{Kind: EventWarning, Name: periodName(lock.Name(), due), Err: err}) }).Stop
}

// reportFailure reports and returns an error that has kept a job from running.
func reportFailure(ctx context.Context, lock *Lock, err error) error {
	if err != nil && ctx.Err() == nil {
		lock.report(Event{Kind: EventStopped, Err: err})
	}
	return err
}
