package repeat

import (
	"errors"
	"slices"
	"time"
)

// A Schedule is a distlock.Schedule.
type Schedule interface{ Next(t time.Time) time.Time }

// checkSchedule returns an error if s has no times, or if replicas would not agree on them.
func checkSchedule(s Schedule, now time.Time) error {
	next, ok := nextPeriod(s, now)
	if !ok && len(latestPeriods(s, time.Time{}, now, 1)) == 0 {
		return errors.New("has no times")
	}
	for range 3 { // near a change of the clocks, even a fixed schedule may contradict itself
		if !ok || s.Next(next.Add(-1)).Equal(next) {
			return nil
		}
		next, ok = nextPeriod(s, next)
	}
	return errors.New("counts from the time that it is given, so replicas would not agree on the periods: use distlock.Every")
}

// nextPeriod returns the first time of s after t. ok is false if there is none. Where the clocks are set back,
// robfig/cron can return a time before t. That must not end the job, so nextPeriod then asks from a later time.
// It bisects to find the earliest one that works. Otherwise it would skip a time for some t and not for others.
func nextPeriod(s Schedule, t time.Time) (next time.Time, ok bool) {
	ask := func(ahead time.Duration) bool {
		answer := s.Next(t.Add(ahead)).UTC()
		works := answer.IsZero() || answer.After(t)
		if works {
			next = answer
		}
		return works
	}
	var early, late time.Duration
	for ; !ask(late); early, late = late, 2*late+1 {
		if late > 24*time.Hour {
			return time.Time{}, false
		}
	}
	for late-early > 1 {
		if middle := (early + late) / 2; ask(middle) {
			late = middle
		} else {
			early = middle
		}
	}
	return next, !next.IsZero()
}

// latestPeriods returns the times of s after the time since and until now, in order, but only the last
// n. A Schedule cannot count backwards, so it goes back in steps that double.
func latestPeriods(s Schedule, since, now time.Time, n int) (periods []time.Time) {
	for to, back := now, time.Second; to.After(since) && len(periods) < n && back < MaxKeep; back *= 2 {
		from := now.Add(-back)
		if from.Before(since) {
			from = since
		}
		var step []time.Time
		for t, ok := nextPeriod(s, from); ok && !t.After(to); t, ok = nextPeriod(s, t) {
			step = append(step[max(0, len(step)-n):], t)
		}
		periods, to = slices.Concat(step, periods), from
	}
	return periods[max(0, len(periods)-n):]
}

// keepFor returns how long the mark of the period due must last, as long as latestPeriods can return it.
func keepFor(s Schedule, due, now time.Time) time.Duration {
	for range recorded {
		var ok bool
		if due, ok = nextPeriod(s, due); !ok {
			return MaxKeep
		}
	}
	return min(max(due.Sub(now), 0), MaxKeep-maxSkew) + maxSkew
}
