package claims

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// Answers returns the main findings of r as plain sentences. They say nothing about what was not measured.
func Answers(r *results.Report) []string {
	if len(r.Violations) > 0 {
		return []string{"A lock had two holders, or its token did not grow, where distlock promises otherwise. Draw no conclusions from this run."}
	}
	all := []string{fastest(r.Results), afterCrash(r.Results), exclusive(r.Results), notExclusive(r.Results), errata(r.Table)}
	return slices.DeleteFunc(all, func(s string) bool { return s == "" })
}

// where returns the columns for which ok returns true.
func where(columns []*results.Result, ok func(*results.Result) bool) []*results.Result {
	return slices.DeleteFunc(slices.Clone(columns), func(r *results.Result) bool { return !ok(r) })
}

// fastest does not rank the other columns, since two that are close would swap from run to run.
func fastest(columns []*results.Result) string {
	columns = where(columns, func(r *results.Result) bool { return results.Valid(r.Fleet) })
	if len(columns) == 0 {
		return ""
	}
	rate := func(r *results.Result) float64 { return r.Fleet.Value.CyclesPerSecond }
	slices.SortStableFunc(columns, func(a, b *results.Result) int { return cmp.Compare(rate(b), rate(a)) })
	first, others := columns[0], columns[1:]
	figure := format.Count(rate(first)) + " locks/s"
	if results.Valid(first.FleetFsync) {
		figure += fmt.Sprintf(" (%s with fsync)", format.Count(first.FleetFsync.Value.CyclesPerSecond))
	}
	fleet := fmt.Sprintf("For a fleet of %d clients", first.Fleet.Value.Lockers)
	switch {
	case len(others) == 0:
		return fmt.Sprintf("%s, %s grants %s.", fleet, first.Column(), figure)
	case near(rate(first), rate(others[0])):
		return fmt.Sprintf("%s, %s are about equally fast, with up to %s.", fleet, columnList(where(columns, func(r *results.Result) bool { return near(rate(first), rate(r)) })), figure)
	}
	return fmt.Sprintf("%s, %s is fastest, with %s.", fleet, first.Column(), figure)
}

func afterCrash(columns []*results.Result) string {
	columns = where(columns, func(r *results.Result) bool { return crashWait(r) > 0 })
	if len(columns) == 0 {
		return ""
	}
	worst := slices.MaxFunc(columns, func(a, b *results.Result) int { return cmp.Compare(crashWait(a), crashWait(b)) })
	return fmt.Sprintf("A crashed holder blocks its lock for up to %s, with a TTL (the lease that it renews) of %g s.", format.Duration(crashWait(worst)), worst.Crash.Value.TTL.Seconds())
}

func exclusive(columns []*results.Result) string {
	columns = where(columns, func(r *results.Result) bool { return twoHolders(r) == none })
	if len(columns) == 0 {
		return ""
	}
	return fmt.Sprintf("When a server died, no lock had two holders on %s.", columnList(columns))
}

func notExclusive(columns []*results.Result) string {
	columns = where(columns, func(r *results.Result) bool { return twoHolders(r) != none && twoHolders(r) != "" })
	if len(columns) == 0 {
		return ""
	}
	var faults []string
	var worst results.Failover
	guarded := true
	for _, r := range columns {
		faults = append(faults, map[string]string{"redis": "Redis failed over", "redlock": "a Redlock node restarted empty"}[r.Backend])
		if f := r.Forgotten().Value; f.Worst() > worst.Worst() {
			worst = f
		}
		guarded = guarded && worstOverlap(r.Quarantined) == none
	}
	s := fmt.Sprintf("When %s, locks had two holders for up to %s.", strings.Join(faults, " or "), format.Duration(worst.Worst()))
	if guarded {
		s += " The option quarantine prevented that: such a server then grants no locks for a TTL."
	}
	return s
}

// errata names the first claims that do not hold.
func errata(rows []results.Row) string {
	var wrong []string
	judged := false
	for _, row := range rows {
		var instead map[string]string
		if i := slices.IndexFunc(dimensions, func(d dimension) bool { return d.name == row.Dimension }); i >= 0 {
			instead = dimensions[i].instead
		}
		for _, c := range row.Cells {
			judged = judged || marks[c.Verdict] != ""
			found := cmp.Or(instead[c.Backend], row.Dimension+" is not as claimed")
			if c.Verdict == results.Differs && !slices.Contains(wrong, found) {
				wrong = append(wrong, found)
			}
		}
	}
	const named = 2 // these fit into two lines
	switch {
	case !judged:
		return ""
	case len(wrong) == 0:
		return "No claim of the textbook that this run could judge is wrong."
	}
	s := "Contrary to the textbook, " + strings.Join(wrong[:min(named, len(wrong))], ", and ") + "."
	if len(wrong) > named {
		s += " The full report shows more errors."
	}
	return s
}

func columnList(columns []*results.Result) string {
	var names []string
	for _, r := range columns {
		names = append(names, r.Column())
	}
	return list(names)
}

// list joins items as a sentence does: "a, b and c".
func list(items []string) string {
	last := len(items) - 1
	if last < 1 {
		return strings.Join(items, "")
	}
	return strings.Join(items[:last], ", ") + " and " + items[last]
}
