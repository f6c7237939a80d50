package repeat

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"example.com/distlock/internal/jobrecord"
)

// This file lets the schedule of Repeat change.
//
// Schedules cannot be compared, but their periods can. Each visit leaves its present period in the job's record, as the
// plan. If that is no period of a replica's own schedule, the change is proven, whatever the clocks say.

// updatePlan makes this replica's present period the plan. If another schedule has settled that period, the mark may
// expire long before this schedule needs it, so updatePlan adds one.
func (v *visit) updatePlan(settled bool) error {
	plan := jobrecord.Plan{At: v.began}
	plan.End, _ = nextPeriod(v.schedule, v.began)
	if present := latestPeriods(v.schedule, time.Time{}, v.began, 1); len(present) > 0 {
		plan.Start = present[0]
	}
	old := v.record.Plan
	if old.Start.Equal(plan.Start) && old.End.Equal(plan.End) {
		return nil
	}
	v.record.Plan = plan
	if settled && !plan.Start.IsZero() && !old.End.IsZero() && !hasPeriod(v.schedule, old) {
		return v.beginAfter(plan.Start)
	}
	return nil
}

// hasPeriod reports whether the plan is a period of s.
func hasPeriod(s Schedule, plan jobrecord.Plan) bool {
	end, _ := nextPeriod(s, plan.At)
	start := latestPeriods(s, time.Time{}, plan.At, 1)
	return end.Equal(plan.End) && (plan.Start.IsZero() || slices.ContainsFunc(start, plan.Start.Equal))
}

// outdated reports whether the job has gone on after the plan, so that the record has missed writes, as in a failover.
// Here and below, earlier are the periods up to the last mark.
func (v *visit) outdated(earlier []time.Time) bool {
	return len(earlier) > 0 && earlier[len(earlier)-1].After(v.record.Plan.At)
}

// reviewPlan deals with a record that nobody has kept for a while.
func (v *visit) reviewPlan(earlier []time.Time) {
	r := &v.record
	switch {
	case !v.settled.IsZero(), r.Plan.End.IsZero(): // this replica keeps it, or there is no plan
	case v.outdated(earlier): // periods that are too old to have marks may have been done
		if r.Attempt.Period.Before(earlier[0]) {
			r.Attempt = jobrecord.Attempt{}
		}
		if r.Dropped.Before(earlier[0]) {
			r.Dropped = time.Time{}
		}
	case v.started.Sub(r.Plan.End) > MaxAbsence && !hasPeriod(v.schedule, r.Plan): // the old schedule has missed a run
		r.Dropped = cmp.Or(r.Dropped, r.Plan.End)
	}
}

// precedesSchedule reports whether the record proves that the job had another schedule when the period due began, and
// that this one did not have that time.
func (v *visit) precedesSchedule(due time.Time, earlier []time.Time) bool {
	plan := v.record.Plan
	switch {
	case plan.End.IsZero(), v.outdated(earlier):
		return false
	case due.Equal(plan.Start), due.Equal(plan.End), due.Equal(v.record.Dropped):
		return false
	case !hasPeriod(v.schedule, plan):
		return true
	}
	// The schedules may agree on just this period. But the other replica has settled all of its own before it.
	return len(earlier) > 0 && due.Before(plan.Start) && !plan.Start.After(v.began)
}

// changeSchedule lets this replica's schedule begin after the period omitted.
//
// The next run of the old schedule thereby moves to the end of that period. It counts as dropped if it moves by more
// than half of the period, and the job has not been done in it.
func (v *visit) changeSchedule(omitted time.Time) error {
	planned := v.record.Plan.End
	first, ok := nextPeriod(v.schedule, omitted)
	if (!ok || first.Sub(planned) > first.Sub(omitted)/2) && v.record.Success.Period.Before(omitted) && v.record.Dropped.IsZero() {
		v.record.Dropped = planned
	}
	if err := v.save(v.ctx); err != nil {
		return err
	}
	v.warn(omitted, fmt.Errorf("the schedule has changed, and begins with the period after this one; the next time of the old schedule was %s; "+
		"if you have not changed it, two jobs have one name, or their time zones differ",
		planned.Format(time.RFC3339Nano)))
	return v.beginAfter(omitted)
}

// skipDropped skips the periods that another schedule has left, once its replicas have had their chance to run them.
func (v *visit) skipDropped(present time.Time) error {
	if a := v.record.Attempt; present.IsZero() && !a.Retry.IsZero() && v.began.Sub(a.Retry) >= maxSkew {
		if err := v.skip(a.Period); err != nil {
			return err
		}
	}
	due := v.record.Dropped
	if due.IsZero() || due.After(v.began) || due.Equal(present) {
		return nil
	}
	if settled, err := v.checkSettled(due); settled || err != nil || v.began.Sub(due) < maxSkew {
		return err
	}
	v.record.Plan.At = v.began // or the mark would make the record look outdated
	return v.skip(due)
}
