package distlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"example.com/distlock/driver"
)

// A period of Repeat is settled when it has a mark: it was done, or was reported as skipped. Whoever holds the
// job's lock settles the earlier periods first, so the search for open ones can stop at the latest mark. Skipped
// periods get a mark too. Otherwise each replica would report them, and one whose clock is behind would run them.
//
// A driver reads and sets only the mark of a name that it has locked. So each period has a lock, which is held
// just for that.

const (
	recorded = 100              // how many periods a mark lasts
	maxSkew  = 10 * time.Minute // and how much longer, for replicas whose clocks are behind

	// newSuffix ends the name of the mark that says after which period a new job has begun.
	newSuffix = "/new"
)

// periodName returns the name of the lock and the mark of a period. For an event, pass the name of the
// job's lock, which includes the namespace.
func periodName(job string, due time.Time) string { return job + "/" + due.Format(time.RFC3339Nano) }

// settle runs the period that is present at the time now, unless it is settled. Before that, it skips the open ones
// that have ended. lock is the job's, and settle releases it.
//
// Each step gets the whole time of WithMaxHold. Otherwise a long search for marks would be cut short
// again and again, and the job would never run.
func (j *job) settle(ctx context.Context, lock *Lock, now time.Time) error {
	defer lock.unlockLogged()
	ctx = lock.Context(ctx)
	periods, since := latestPeriods(j.schedule, j.settled, now), cmp.Or(j.settled, j.started)
	last, err := j.lastSettled(ctx, lock, periods, since)
	if err != nil {
		return reportFailure(ctx, lock, err)
	}
	gap, err := j.gap(ctx, lock, periods[:max(last, 0)], since)
	if err != nil {
		return reportFailure(ctx, lock, err)
	}
	if len(periods) > 0 && (last < 0 || slices.Contains(gap, periods[0])) {
		j.reportOlder(lock, since, periods[0])
	}
	for _, due := range slices.Backward(gap) { // until the first is marked, other replicas find the gap too
		if err := j.skip(ctx, lock, due); err != nil {
			return err
		}
	}
	for i := last + 1; i < len(periods); i++ {
		j.settled = periods[i].Add(-1)
		step := j.skip
		if i == len(periods)-1 {
			step = j.run
		}
		if err := step(ctx, lock, periods[i]); err != nil {
			return err
		}
	}
	j.settled = now // even if that is earlier: the clock may have been set back
	return nil
}

// lastSettled returns the index of the last settled period, or -1. If no period has a mark, the job is new. Those
// until the time since then count as settled, so that the job does not repeat the work of the program that it replaces.
func (j *job) lastSettled(ctx context.Context, lock *Lock, periods []time.Time, since time.Time) (int, error) {
	before := -1 // the last period that had begun at the time since
	for i, due := range slices.Backward(periods) {
		marked, err := j.marked(ctx, lock, periodName(j.name, due))
		if !marked && err == nil && !due.After(since) { // a replica that was running then knows better
			before = max(before, i)
			marked, err = j.marked(ctx, lock, periodName(j.name, due)+newSuffix)
		}
		if marked || err != nil {
			return i, err
		}
	}
	if before < 0 {
		return -1, nil
	}
	due := periods[before]
	lock.report(Event{Kind: EventWarning, Name: periodName(lock.Name(), due), Err: errNewJob})
	return before, j.setMark(ctx, lock, periodName(j.name, due)+newSuffix, due, notRun)
}

var errNewJob = errors.New("no earlier period is on record, so this is a new job, or its marks are gone: it begins with the period after this one")

// gap returns the first periods after the time since, up to one that has a mark. Usually there are none. But if
// the server has lost its marks, a replica that has started afterwards knows nothing of the periods before its own.
func (j *job) gap(ctx context.Context, lock *Lock, periods []time.Time, since time.Time) (gap []time.Time, err error) {
	for _, due := range periods {
		if !due.After(since) {
			continue
		}
		if marked, err := j.marked(ctx, lock, periodName(j.name, due)); marked || err != nil {
			return gap, err
		}
		gap = append(gap, due)
	}
	return gap, nil
}

// reportOlder reports the periods between since and oldest, if there are any. They are too old to have marks.
func (j *job) reportOlder(lock *Lock, since, oldest time.Time) {
	if first, ok := nextPeriod(j.schedule, since); ok && first.Before(oldest) {
		err := fmt.Errorf("all later periods before %s were skipped too", oldest.Format(time.RFC3339Nano))
		lock.report(Event{Kind: EventSkipped, Name: periodName(lock.Name(), first), Err: err})
	}
}

// skip settles a period that has ended. The report comes before the mark, so that a crash cannot lose it.
func (j *job) skip(ctx context.Context, lock *Lock, due time.Time) error {
	if due.Equal(j.finished) {
		return j.run(ctx, lock, due) // only marks it
	}
	if err := stopped(ctx, lock); err != nil {
		return err
	}
	lock.report(Event{Kind: EventSkipped, Name: periodName(lock.Name(), due)})
	return reportFailure(ctx, lock, j.setMark(ctx, lock, periodName(j.name, due), due, notRun))
}

var notRun = WithMetadata("not run")

// stopped returns an error if the job's lock is lost, or ctx has ended. The last release of a period's
// lock may have taken seconds, and another replica may have done the period meanwhile.
func stopped(ctx context.Context, lock *Lock) error { return cmp.Or(lock.Err(), ctx.Err()) }

func (j *job) marked(ctx context.Context, lock *Lock, name string) (bool, error) {
	lock.restartMaxHold()
	period, err := j.locker.Lock(ctx, name, j.opts...)
	if err != nil {
		return false, err
	}
	defer period.unlockLogged()
	return mark(ctx, period, driver.Marker.Marked)
}

// setMark checks the job's lock once it has that of the period. So the job's next holder cannot read the mark
// before it is set, and run the period again.
func (j *job) setMark(ctx context.Context, lock *Lock, name string, due time.Time, opt LockOption) error {
	lock.restartMaxHold()
	period, err := j.locker.Lock(ctx, name, append(slices.Clip(j.opts), opt)...)
	if err != nil {
		return cmp.Or(lock.Err(), err)
	}
	defer period.unlockLogged()
	if err := lock.Err(); err != nil {
		return err
	}
	return setMark(ctx, period, keepFor(j.schedule, due, j.now()))
}

// unlockLogged is Unlock for a caller that cannot use the error. The Client logs a loss or a failed release.
func (l *Lock) unlockLogged() { _ = l.Unlock() }

// run calls fn for the period due, unless it has finished that before, and marks the period as done.
func (j *job) run(ctx context.Context, lock *Lock, due time.Time) error {
	lock.restartMaxHold()
	if err := stopped(ctx, lock); err != nil {
		return err
	}
	name := periodName(lock.Name(), due)
	return lock.work(ctx, name, func(ctx context.Context, lock *Lock) error {
		if !due.Equal(j.finished) {
			if err := j.call(ctx, lock, due); err != nil {
				return err
			}
			j.finished = due
		}
		late := ctx.Err() != nil // only fn knows whether it has stopped early
		held := lock.Context(context.WithoutCancel(ctx))
		if err := j.setMark(held, lock, periodName(j.name, due), due, WithWait(defaultTTL)); err != nil {
			return fmt.Errorf("not marked as done: %w", err)
		}
		if late {
			lock.report(Event{Kind: EventWarning, Name: name, Err: errDoneLate})
		}
		return nil
	}, EventDone)
}

// call calls fn. It returns nil only if fn does, and the lock is still held.
func (j *job) call(ctx context.Context, lock *Lock, due time.Time) error {
	next, _ := nextPeriod(j.schedule, j.now())
	if end, ok := nextPeriod(j.schedule, next); ok && !next.IsZero() { // if fn hangs, nobody else would notice
		warning := Event{Kind: EventWarning, Name: periodName(lock.Name(), due), Err: errLongRun}
		defer time.AfterFunc(end.Sub(j.now()), func() { lock.report(warning) }).Stop()
	}
	lock.beginScope()
	defer lock.endScope() // waiting for the server afterwards is no overrun
	err := j.fn(ctx, lock, due)
	if err != nil && !interrupted(ctx, err) {
		j.failure = err
	}
	return cmp.Or(err, lock.Err())
}

var errLongRun = errors.New("the run takes so long that later periods are skipped")

// reportFailure reports and returns an error that has kept a job from running.
func reportFailure(ctx context.Context, lock *Lock, err error) error {
	if err != nil && ctx.Err() == nil {
		lock.report(Event{Kind: EventStopped, Err: err})
	}
	return err
}
