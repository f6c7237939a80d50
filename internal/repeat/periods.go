package repeat

import (
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"time"

	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/jobrecord"
)

// This file finds the periods of Repeat that are open, and skips those that have ended.
//
// A period is settled when it has a mark: it was done, or was reported as skipped. Whoever holds the job's lock settles
// the earlier periods first, so the search for open ones can stop at the latest mark. Skipped periods get a mark too.
// Otherwise each replica would report them. clocks.go has the exception for periods that were skipped too early.
//
// Each mark takes three round trips to read or to set, and the present period has to wait for them. So after a long gap,
// the search reads only some marks, and most of the skipped periods get none: the record has them as one series.

// maxMarkedSkips is the length of the longest series of skipped periods in which each gets a mark.
const maxMarkedSkips = 4

// skipToPresent skips the open periods that have ended. It returns the present period, or zero if that is settled.
func (v *visit) skipToPresent() (present time.Time, err error) {
	periods := latestPeriods(v.schedule, v.settled, v.began, recorded)
	open, err := v.findOpen(periods)
	if err != nil {
		return present, err
	}
	earlier := periods[:len(periods)-len(open)]
	v.reviewPlan(earlier)
	if open, err = v.omitNeverDue(earlier, open); err != nil {
		return present, err
	}
	gap, err := v.gap(earlier)
	if err != nil {
		return present, err
	}
	if unsettled := slices.Concat(gap, open); len(unsettled) > 0 && unsettled[0].Equal(periods[0]) {
		if err := v.skipOlder(periods[0]); err != nil {
			return present, err
		}
	}
	slices.Reverse(gap) // until the first is marked, other replicas find the gap too
	if err := v.skipSeries(gap); err != nil || len(open) == 0 {
		return present, err
	}
	v.settled = open[0].Add(-1)
	last := len(open) - 1
	if err := v.skipSeries(open[:last]); err != nil {
		return present, err
	}
	v.settled = open[last].Add(-1)
	return open[last], nil
}

// wasDue reports whether a replica is known to have been waiting for a period: this one, or one that has tried it.
func (v *visit) wasDue(due time.Time) bool {
	return v.witnessed(due) || due.Equal(v.record.Attempt.Period)
}

// findOpen returns the periods after the last one that is closed. Closed periods form a series, so findOpen looks for
// one among a few samples, and then bisects to find the end of the series.
func (v *visit) findOpen(periods []time.Time) ([]time.Time, error) {
	closed, open := -1, len(periods) // indexes
	probe := func(i int) error {
		isClosed, err := v.checkClosed(periods[i])
		if isClosed {
			closed = i
		} else {
			open = i
		}
		return err
	}
	for _, i := range slices.Backward(v.samples(periods)) {
		if i <= closed {
			break
		}
		if err := probe(i); err != nil {
			return nil, err
		}
	}
	for open-closed > 1 {
		if err := probe((closed + open) / 2); err != nil {
			return nil, err
		}
	}
	return periods[open:], nil
}

// samples returns the indexes of the periods where the last mark is likely to be, in order.
//
// The record says when the job was last visited, but a failover may have lost its latest writes. Then the job has gone
// on with the first period after that visit, or at any time if the schedule has changed. Marks can also outlive the
// record. A few periods at growing distances show whether there are any.
func (v *visit) samples(periods []time.Time) (indexes []int) {
	r := &v.record
	unvisited := slices.IndexFunc(periods, r.Plan.At.Before)
	if unvisited < 0 || r.Plan.At.IsZero() {
		unvisited = len(periods)
	}
	changed := unvisited < len(periods)-2 && !hasPeriod(v.schedule, r.Plan)
	for i, due := range periods {
		age := len(periods) - i
		switch {
		case i == 0, age <= 2,
			i == unvisited, isPowerOfTwo(unvisited - i),
			due.Equal(r.Plan.Start), due.Equal(r.Success.Period),
			changed && (age <= 8 || isPowerOfTwo(age)):
			indexes = append(indexes, i)
		}
	}
	return indexes
}

func isPowerOfTwo(n int) bool { return n > 0 && bits.OnesCount(uint(n)) == 1 }

// checkClosed reports whether a period is settled, or the job has begun after it.
func (v *visit) checkClosed(due time.Time) (bool, error) {
	settled, err := v.checkSettled(due)
	if settled || err != nil || v.wasDue(due) {
		return settled, err
	}
	return v.hasFlag(due, newSuffix)
}

// omitNeverDue removes from open the periods that had begun before the job had this schedule, or existed at all.
// Otherwise a deploy would repeat the work of the program that it replaces. earlier are the periods before open.
func (v *visit) omitNeverDue(earlier, open []time.Time) ([]time.Time, error) {
	for i, due := range slices.Backward(open) {
		if !v.wasDue(due) && v.precedesSchedule(due, earlier) {
			return open[i+1:], v.changeSchedule(due)
		}
	}
	if len(earlier) > 0 {
		return open, nil
	}
	for i, due := range slices.Backward(open) {
		if planned := v.record.Plan.End; !v.wasDue(due) && (planned.IsZero() || due.Before(planned)) {
			v.warn(due, errNewJob)
			return open[i+1:], v.beginAfter(due)
		}
	}
	return open, nil
}

var errNewJob = errors.New("no earlier period is on record, so this is a new job, or its marks are gone: it begins with the period after this one; " +
	"if the job is not new, check whether this period and earlier ones were done")

// gap returns the first periods that this replica has witnessed, up to one that is settled. Usually there are none. But
// if the server has lost its marks, a replica that has started afterwards knows nothing of the periods before its own.
func (v *visit) gap(periods []time.Time) (gap []time.Time, err error) {
	for _, due := range periods {
		if !v.witnessed(due) {
			continue
		}
		if settled, err := v.checkSettled(due); settled || err != nil {
			return gap, err
		}
		gap = append(gap, due)
	}
	return gap, nil
}

// skipOlder reports the periods before oldest that have an attempt on record, that this replica has witnessed, or that
// nobody has come for since the record's plan. They are too old for the search, and once there are later marks,
// nobody can tell whether they were done.
func (v *visit) skipOlder(oldest time.Time) error {
	if tried := v.record.Attempt.Period; !tried.IsZero() && tried.Before(oldest) {
		if err := v.skip(tried); err != nil {
			return err
		}
	}
	first, _ := nextPeriod(v.schedule, v.since())
	if v.settled.IsZero() {
		first = clock.Earlier(first, v.record.Plan.End)
	}
	if !first.IsZero() && first.Before(oldest) {
		v.lock.Skipped(suffix(first), fmt.Errorf("all later periods before %s were skipped too", oldest.Format(time.RFC3339Nano)))
	}
	return nil
}

// skipSeries skips periods that follow each other, forwards or backwards. It reports each, but marks only the ends of a
// long series. The search stops at those, even in a replica that cannot read the record.
func (v *visit) skipSeries(periods []time.Time) error {
	long := len(periods) > maxMarkedSkips
	for i, due := range periods {
		settle := v.skipIfOpen
		if inside := i > 0 && i < len(periods)-1; long && inside && !v.awaitsMark(due) {
			settle = v.reportSkip
		}
		if err := settle(due); err != nil {
			return err
		}
	}
	if long {
		first, last := slices.MinFunc(periods, time.Time.Compare), slices.MaxFunc(periods, time.Time.Compare)
		v.record.Skipped = jobrecord.Series{First: first, Last: last, Count: len(periods)}
	}
	return nil
}

// inSkippedSeries reports whether the record has a period in its series of skipped ones. That may be a series of another
// schedule, which has other times between its ends.
func (v *visit) inSkippedSeries(due time.Time) bool {
	s := v.record.Skipped
	if due.Before(s.First) || due.After(s.Last) {
		return false
	}
	own := latestPeriods(v.schedule, s.First.Add(-1), s.Last, recorded+1)
	return len(own) == s.Count && slices.ContainsFunc(own, s.First.Equal) && slices.ContainsFunc(own, s.Last.Equal)
}

// skipIfOpen is skip for a period that the search may have passed over. It must not replace the mark of a run.
func (v *visit) skipIfOpen(due time.Time) error {
	if settled, err := v.checkSettled(due); settled || err != nil {
		return err
	}
	return v.skip(due)
}

// skip settles a period without a run. The report comes before the mark, so that a crash cannot lose it.
func (v *visit) skip(due time.Time) error {
	if err := v.reportSkip(due); err != nil {
		return err
	}
	return v.markSkipped(due)
}

func (v *visit) reportSkip(due time.Time) error {
	err := v.stopped()
	if err == nil {
		v.lock.Skipped(suffix(due), nil)
	}
	return err
}
