package distlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/jobrecord"
)

// This file reads and writes what Repeat stores: the marks of the periods, and the job's record.
//
// A driver reads and sets only the mark of a name that it has locked. So each mark has a lock, which is held just for
// that. Each such step gets the whole time of WithMaxHold. Otherwise a long search for marks would be cut short again
// and again, and the job would never run.

const (
	recorded   = 100                // how many periods a mark lasts
	maxSkew    = 10 * time.Minute   // and how much longer, for replicas whose clocks are behind
	keepRecord = 7 * 24 * time.Hour // how much longer than its period the record lasts

	// newSuffix ends the name of the mark that says after which period a new job or schedule has begun.
	newSuffix = "/new"
)

var notRun = markText(jobrecord.NotRun)

// periodName returns the name of the lock and the mark of a period. For an event, pass the name of the
// job's lock, which includes the namespace.
func periodName(job string, due time.Time) string { return job + "/" + due.Format(time.RFC3339Nano) }

// checkSettled reports whether a period has a mark. If so, it brings the record up to date, which an old release does not.
func (v *visit) checkSettled(due time.Time) (bool, error) {
	if settled, known := v.marks[due.UnixNano()]; known {
		return settled, nil
	}
	// Of many replicas, all but one stop here. One that has just started reads the mark, which an operator may have removed.
	if v.witnessed(due) && due.Equal(v.record.Success.Period) && !due.Equal(v.record.Attempt.Period) {
		v.noteSettled(due)
		return true, nil
	}
	err := v.withLock(v.ctx, periodName(v.name, due), func(period *Lock) error {
		settled, err := mark(v.ctx, period, driver.Marker.Marked)
		if v.marks[due.UnixNano()] = settled; !settled {
			return err
		}
		if v.noteSettled(due); due.After(v.record.Success.Period) {
			by, _ := markMetadata(v.ctx, period) // only for operators
			if len(by) > 0 && !slices.Contains(by, jobrecord.NotRun) {
				v.record.Success = jobrecord.Result{Period: due, At: due, By: by[0]}
			}
		}
		return nil
	})
	return v.marks[due.UnixNano()], err
}

// noteSettled removes a period from the record, now that it has a mark.
func (v *visit) noteSettled(due time.Time) {
	v.marks[due.UnixNano()] = true
	if due.Equal(v.record.Attempt.Period) {
		if v.record.Attempt.Takeovers == 0 {
			v.record.Crashes = 0
		}
		v.record.Attempt = jobrecord.Attempt{}
	}
	if due.Equal(v.record.Dropped) {
		v.record.Dropped = time.Time{}
	}
}

// markDone sets the mark even at a shutdown.
func (v *visit) markDone(due time.Time) error {
	return v.markPeriod(v.lock.Context(context.WithoutCancel(v.ctx)), due, WithWait(defaultTTL))
}

func (v *visit) markSkipped(due time.Time) error { return v.markPeriod(v.ctx, due, notRun) }

func (v *visit) markPeriod(ctx context.Context, due time.Time, opt LockOption) error {
	err := v.setMark(ctx, periodName(v.name, due), keepFor(v.schedule, due, v.now()), opt)
	if err == nil {
		v.noteSettled(due)
	}
	return err
}

// beginAfter tells replicas that start later that the periods up to due are not to be run or reported.
func (v *visit) beginAfter(due time.Time) error {
	return v.setMark(v.ctx, periodName(v.name, due)+newSuffix, keepFor(v.schedule, due, v.now()), notRun)
}

func (v *visit) hasBegunAfter(due time.Time) (marked bool, err error) {
	err = v.withLock(v.ctx, periodName(v.name, due)+newSuffix, func(lock *Lock) (err error) {
		marked, err = mark(v.ctx, lock, driver.Marker.Marked)
		return err
	})
	return marked, err
}

// load reads the job's record. If the driver cannot, each replica keeps one of its own.
func (v *visit) load() error {
	var copies []string
	err := v.withLock(v.ctx, v.name+jobrecord.Suffix, func(lock *Lock) (err error) {
		copies, err = markMetadata(v.ctx, lock)
		return err
	})
	switch stored := jobrecord.Latest(copies...); {
	case errors.Is(err, errNoList) && v.maxAttempts == 0:
		if v.known.Version == 0 {
			v.lock.report(Event{Kind: EventWarning, Err: fmt.Errorf("each replica counts its own attempts, and notices no change of the schedule: %w", err)})
		}
	case err != nil:
		return err
	case len(copies) == 0: // the job is new, or the record was lost, or an operator has removed it
		v.known = jobrecord.Record{Created: v.known.Created, Success: v.known.Success}
	case stored.Version >= v.known.Version: // a failover may have lost the latest writes
		v.known = stored
	}
	v.record = v.known
	v.record.Created = cmp.Or(v.record.Created, v.began)
	return nil
}

// save writes the record if it has changed. Its version follows the clock, so that it also grows after a removal.
func (v *visit) save(ctx context.Context) error {
	if v.record == v.known {
		return nil
	}
	v.record.Version = max(v.record.Version+1, v.now().UnixMicro())
	text, err := v.record.Encode()
	if err == nil {
		period := min(max(v.record.Plan.End.Sub(v.record.Plan.At), 0), maxKeep-keepRecord)
		err = v.setMark(ctx, v.name+jobrecord.Suffix, period+keepRecord, markText(text))
	}
	if err == nil {
		v.known = v.record
	}
	return err
}

// setMark checks the job's lock once it has that of the mark. So the job's next holder cannot read the mark
// before it is set, and run the period again.
func (v *visit) setMark(ctx context.Context, name string, keep time.Duration, opt LockOption) error {
	return v.withLock(ctx, name, func(lock *Lock) error {
		if err := v.lock.Err(); err != nil {
			return err
		}
		return setMark(ctx, lock, keep)
	}, opt)
}

// withLock calls f with the lock of a mark.
func (v *visit) withLock(ctx context.Context, name string, f func(*Lock) error, opts ...LockOption) error {
	if err := v.lock.Err(); err != nil {
		return err
	}
	v.lock.restartMaxHold()
	lock, err := v.locker.Lock(ctx, name, slices.Concat(v.opts, opts)...)
	if err != nil {
		return cmp.Or(v.lock.Err(), err)
	}
	defer lock.unlockLogged()
	return f(lock)
}

// unlockLogged is Unlock for a caller that cannot use the error. The Client logs a loss or a failed release.
func (l *Lock) unlockLogged() { _ = l.Unlock() }
