package repeat

import (
	"fmt"
	"time"
)

// checkDaylightSaving returns an error if, within a year, s omits or repeats a time because the clocks change.
//
// A Schedule does not tell its zone. But a time that recurs each week moves in UTC when the clocks change, and each week
// should have either the old time or the new one. Repeat does not correct the schedule: replicas of releases that take it
// as it is would disagree on the periods.
func checkDaylightSaving(s Schedule, now time.Time) error {
	const week, maxTimes = 7 * 24 * time.Hour, 2000
	const advice = "because of daylight saving time; choose a time outside the hour in which the clocks change, or UTC"
	has := func(t time.Time) bool {
		next, _ := nextPeriod(s, t.Add(-1))
		return next.Equal(t)
	}
	recurs := func(t time.Time, step time.Duration) bool { // often enough to rule out days of the month
		for range 8 {
			if t = t.Add(step); !has(t) {
				return false
			}
		}
		return true
	}
	before, ok := nextPeriod(s, now.Add(-week))
	for n := 0; ok && n < maxTimes && before.Sub(now) < 53*week; n++ {
		old := before.Add(week)
		moves := func(d time.Duration) bool {
			return !has(before.Add(d)) && recurs(old, -week) && recurs(old.Add(d), week)
		}
		if !has(old.Add(week)) {
			for _, shift := range []time.Duration{time.Hour, 30 * time.Minute} {
				switch {
				case !has(old) && !has(old.Add(-shift)) && moves(-shift):
					return fmt.Errorf("the schedule omits its run at about %s %s", old.Format(time.RFC3339), advice)
				case has(old) && has(old.Add(shift)) && moves(shift):
					return fmt.Errorf("the schedule repeats its run of %s %s", old.Format(time.RFC3339), advice)
				}
			}
		}
		before, ok = nextPeriod(s, before)
	}
	return nil
}
