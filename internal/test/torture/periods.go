package torture

import (
	"cmp"
	"slices"
)

// This file checks that each period of a job of Repeat is done once, or reported as skipped. That its runs do
// not overlap follows from the checks of all holds.

// A periodicJob is the history of one job of Repeat.
type periodicJob struct {
	name          string
	runs          map[period][]*hold // in the order of their grants
	done, skipped []*outcome
}

// finished reports whether a run of p has succeeded. That is all the history has if a worker dies just after the mark.
func (j *periodicJob) finished(p period) bool {
	return slices.ContainsFunc(j.runs[p], func(h *hold) bool { return h.Finished })
}

func (j *periodicJob) reported(p period) bool {
	return slices.ContainsFunc(j.skipped, func(o *outcome) bool { return o.First <= p && p <= o.Last })
}

// periods gets all holds of a name, in the order of their grants. It finds nothing unless the name is a job of Repeat.
func (c *checker) periods(name string, holds []*hold) {
	j := &periodicJob{name: name, runs: map[period][]*hold{}}
	for _, h := range holds {
		j.runs[h.Period] = append(j.runs[h.Period], h)
	}
	for _, o := range c.outcomes {
		switch {
		case o.Name != name:
		case !o.Done:
			j.skipped = append(j.skipped, o)
		case j.finished(o.First):
			j.done = append(j.done, o)
		default:
			c.report(o.At, periodNotRun, nil, "%s/%v by %s", name, o.First, o.Worker)
		}
	}
	slices.SortFunc(j.done, func(a, b *outcome) int { return cmp.Compare(a.First, b.First) })
	for i, done := range j.done {
		c.runsAfter(j, done)
		if i > 0 {
			c.periodsBetween(j, j.done[i-1], done)
		}
	}
}

// runsAfter finds the runs of a period that have begun after its mark. The server may have lost the mark, or a
// second holder of the job's lock may have looked for it too early.
func (c *checker) runsAfter(j *periodicJob, done *outcome) {
	runs, mark := j.runs[done.First], j.name+"/"+done.First.String()
	for _, h := range validHolds(runs) {
		if h.From < done.At {
			continue
		}
		cause := c.cause(func(f *fault) bool {
			voided := f.voids(Data|Exclusion, mark) || f.voids(Exclusion, j.name)
			return voided && f.during(runs[0].From.add(-c.ttl), h.From)
		})
		c.report(h.From, periodRepeated, cause, "%v after %s has marked %s at %v", h, done.Worker, mark, done.At)
	}
}

// periodsBetween finds the periods between two marks that nobody has done or reported. A worker takes the job for a
// new one if it finds no earlier mark. Those lie on all shards, so a fault on any shard can explain that.
func (c *checker) periodsBetween(j *periodicJob, earlier, later *outcome) {
	since := j.runs[earlier.First][0].From.add(-c.ttl)
	cause := c.cause(func(f *fault) bool { return f.Voids&(Data|Exclusion) != 0 && f.during(since, later.At) })
	for p := earlier.First + 1; p < later.First; p++ {
		if !j.finished(p) && !j.reported(p) {
			c.report(later.At, periodMissed, cause, "%s/%v", j.name, p)
		}
	}
}
