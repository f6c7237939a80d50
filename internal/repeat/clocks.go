package repeat

import (
	"slices"
	"time"
)

// This file limits the harm of a replica whose clock is ahead. Such a replica runs a period too early, and skips those
// before it. What it has run stays done. What it has only skipped still runs, when the clock of another replica, or its
// own corrected one, gets there.
//
// No replica can tell whose clock is right. So one that is behind also runs a period that has really ended, if nobody
// has tried it. The skip of a period that was tried is final. Otherwise each clock would get its own count of attempts.

// mayRun reports whether a period has not ended by this replica's clock, or has an attempt without a successor. The
// periods on record end it too, since they can be those of another schedule.
func (v *visit) mayRun(due time.Time) bool {
	next, _ := nextPeriod(v.schedule, due)
	ends := func(start time.Time) bool { return start.After(due) && !start.After(v.began) }
	r := &v.record
	return due.Equal(r.Attempt.Period) || !slices.ContainsFunc([]time.Time{next, r.Attempt.Period, r.Success.Period, r.Failure.Period}, ends)
}

// skipIsFinal reports whether a period that is marked as skipped had been tried before that. The record shows this only
// until a later period fails.
func (v *visit) skipIsFinal(due time.Time) (bool, error) {
	if due.Equal(v.record.Failure.Period) && !due.Equal(v.record.Attempt.Period) {
		return true, nil
	}
	return v.hasFlag(due, endSuffix)
}

// reviewClocks deals with earlier visits whose clocks were ahead of this one.
func (v *visit) reviewClocks() error {
	if v.settled.After(v.began) { // this clock was set back, so only the server knows which periods are settled
		v.settled, v.started = time.Time{}, v.began
	}
	// A clock that shows a time before the job's first start is the wrong one.
	if last := v.record.Plan.At; last.After(v.began) && v.began.After(v.record.Created) {
		return v.prolongMarks(last)
	}
	return nil
}

// prolongMarks keeps the marks of the periods that a clock has run until the time last. That clock has chosen how long
// they last, so those that are far ahead would expire before their periods begin.
func (v *visit) prolongMarks(last time.Time) error {
	farAhead := v.began.Add(keepFor(v.schedule, v.began, v.began) / 2)
	runs := len(latestPeriods(v.schedule, v.settled, v.began, recorded)) + 1 // at most, since this replica's last visit
	for _, due := range latestPeriods(v.schedule, farAhead, last, runs) {
		var by []string
		err := v.lock.ReadMark(v.ctx, suffix(due), func(m Mark) (err error) {
			by, err = v.metadata(m)
			return err
		})
		if i := slices.IndexFunc(by, isRun); err == nil && i >= 0 {
			err = v.markPeriod(due, by[i])
		}
		if err != nil {
			return err
		}
	}
	return nil
}
