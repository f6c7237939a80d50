package claims

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// An Answer is one of the main findings of a run.
type Answer struct{ Topic, Text string }

// Answers says which backends of r are fast, and which are safe. It says nothing about what was not measured.
func Answers(r *results.Report) []Answer {
	if len(r.Violations) > 0 {
		return []Answer{{"Invalid", violated}}
	}
	return slices.DeleteFunc([]Answer{
		{"Warning", r.Setup.Disturbed},
		{"Speed", fastest(r.Results)},
		{"Rough figures", notWarm(r.Results)},
		{"Safe", exclusive(r.Results)},
		{"Not safe without a quarantine", notExclusive(r.Results) + quarantine(r.Results)},
		{"Left out", leftOut(r)},
	}, func(a Answer) bool { return a.Text == "" })
}

// PausedHolder keeps readers from taking "no lock had two holders" for "no write comes late".
var PausedHolder = Answer{"On every backend", "A paused holder can write late, unless your store checks the fencing token. This run does not test that."}

// Findings returns the sentences that matter most after [Answers].
func Findings(r *results.Report) []string {
	if len(r.Violations) > 0 {
		return nil
	}
	return sentences(clientLimit(r), afterCrash(r.Results), errata(r.Table))
}

// BriefAnswers has the texts of [Answers] and [Findings], but leaves the warm-up, the clients' limit and the
// pause to the rest of the summary.
func BriefAnswers(r *results.Report) []string {
	if len(r.Violations) > 0 {
		return []string{violated}
	}
	omitted := leftOut(r)
	if omitted != "" {
		omitted = "Left out: " + omitted
	}
	return sentences(r.Setup.Disturbed, omitted, fastest(r.Results), afterCrash(r.Results), exclusive(r.Results), notExclusive(r.Results), errata(r.Table))
}

const violated = "A lock had two holders, or its token did not grow, where distlock promises otherwise. Draw no conclusions from this run."

func sentences(all ...string) []string {
	return slices.DeleteFunc(all, func(s string) bool { return s == "" })
}

func leftOut(r *results.Report) string {
	if len(r.Setup.LeftOut) == 0 {
		return ""
	}
	var parts []string
	for _, o := range r.Setup.LeftOut {
		parts = append(parts, o.Figures+" ("+o.Reason+")")
	}
	return strings.Join(parts, "; ") + "."
}

func notWarm(columns []*results.Result) string {
	columns = where(columns, func(r *results.Result) bool { return r.Warmup.Ran && !r.Warmup.Value.Steady })
	if len(columns) == 0 {
		return ""
	}
	return fmt.Sprintf("The warm-up was too short for %s, which may be much faster than shown.", columnList(columns))
}

func clientLimit(r *results.Report) string {
	columns := where(r.Results, func(res *results.Result) bool { return judgedAtClientLimit(res, r.Setup.Cores) })
	if len(columns) == 0 {
		return ""
	}
	text := fmt.Sprintf("On %s, the clients' CPU limits the fleet even without distlock, so its rate is not the most that a server can do.", columnList(columns))
	if ServerCPU(columns[0].Fleet.Value) != unknown {
		text += ` To size servers, use the row "server cost".`
	}
	return text
}

// where returns the columns for which ok returns true.
func where(columns []*results.Result, ok func(*results.Result) bool) []*results.Result {
	return slices.DeleteFunc(slices.Clone(columns), func(r *results.Result) bool { return !ok(r) })
}

// fastest does not rank the other columns, since two that are close would swap from run to run.
func fastest(columns []*results.Result) string {
	alone := len(columns) == 1
	columns = where(columns, func(r *results.Result) bool { return results.Valid(r.Fleet) })
	if len(columns) == 0 {
		return ""
	}
	rate := func(r *results.Result) float64 { return r.Fleet.Value.CyclesPerSecond }
	slices.SortStableFunc(columns, func(a, b *results.Result) int { return cmp.Compare(rate(b), rate(a)) })
	first := columns[0]
	leading := where(columns, func(r *results.Result) bool {
		return near(rate(first), rate(r)) || overlap(first.Fleet.Value.Rates, r.Fleet.Value.Rates)
	})
	figure := format.LocksPerSecond(first.Fleet.Value)
	if results.Valid(first.FleetFsync) {
		figure += fmt.Sprintf(" (%s with fsync)", format.Rate(first.FleetFsync.Value))
	}
	fleet := fmt.Sprintf("For a fleet of %d clients", first.Fleet.Value.Lockers)
	switch {
	case alone:
		return fmt.Sprintf("%s, the rate is %s.", fleet, figure)
	case len(columns) == 1:
		return fmt.Sprintf("%s, the rate of %s is %s.", fleet, first.Column(), figure)
	case len(leading) > 1:
		return fmt.Sprintf("%s, %s are about equally fast, with up to %s.", fleet, columnList(leading), figure)
	}
	return fmt.Sprintf("%s, %s is fastest: %s.", fleet, first.Column(), figure)
}

// overlap reports whether a round of the slower load was as fast as one of the faster load.
func overlap(faster, slower []float64) bool {
	return len(faster) > 0 && len(slower) > 0 && slices.Max(slower) >= slices.Min(faster)
}

func afterCrash(columns []*results.Result) string {
	columns = where(columns, func(r *results.Result) bool { return crashWait(r) > 0 })
	if len(columns) == 0 {
		return ""
	}
	worst := slices.MaxFunc(columns, func(a, b *results.Result) int { return cmp.Compare(crashWait(a), crashWait(b)) })
	return fmt.Sprintf("A crashed holder blocked its lock for up to %s, with a TTL (the lease that it renews) of %g s.", format.Duration(crashWait(worst)), worst.Crash.Value.TTL.Seconds())
}

func exclusive(columns []*results.Result) string {
	columns = where(columns, func(r *results.Result) bool { return twoHolders(r) == none })
	if len(columns) == 0 {
		return ""
	}
	return fmt.Sprintf("When a server died, no lock of distlock had two holders on %s.", columnList(columns))
}

func hadTwoHolders(r *results.Result) bool {
	overlap := worstOverlap(r.Unprotected())
	return overlap != none && overlap != ""
}

func notExclusive(columns []*results.Result) string {
	columns = where(columns, hadTwoHolders)
	if len(columns) == 0 {
		return ""
	}
	var faults []string
	var worst time.Duration
	for _, r := range columns {
		faults = append(faults, map[string]string{"redis": "a Redis failover", "redlock": "a Redlock node's restart"}[r.Backend])
		worst = max(worst, r.Unprotected().Value.Worst())
	}
	return fmt.Sprintf("After %s, plain locks had two holders for up to %s.", strings.Join(faults, " or "), format.Duration(worst))
}

// quarantine continues the sentence of notExclusive.
func quarantine(columns []*results.Result) string {
	columns = where(columns, hadTwoHolders)
	if len(columns) == 0 || slices.ContainsFunc(columns, func(r *results.Result) bool { return worstOverlap(r.Quarantined) != none }) {
		return ""
	}
	var longest time.Duration
	for _, r := range columns {
		longest = max(longest, r.Quarantined.Value.Pause)
	}
	if longest == 0 { // an old report
		return " distlock's quarantine prevented that."
	}
	return fmt.Sprintf(" distlock's default quarantine prevented that, and paused new locks for up to %s.", format.Duration(longest))
}

// errata says what was found instead of the first claims that do not hold.
func errata(rows []results.Row) string {
	var found, others []string
	judged := false
	for _, row := range rows {
		i := slices.IndexFunc(dimensions, func(d dimension) bool { return d.name == row.Dimension })
		for _, c := range row.Cells {
			judged = judged || marks[c.Verdict] != ""
			switch {
			case c.Verdict != results.Differs:
			case i >= 0 && dimensions[i].instead[c.Backend] != "":
				found = append(found, dimensions[i].instead[c.Backend])
			default:
				others = append(others, row.Dimension)
			}
		}
	}
	found, others = slices.Compact(found), slices.Compact(others)
	const named = 2 // these fit into two lines
	switch {
	case !judged:
		return ""
	case len(found)+len(others) == 0:
		return "This run refutes no claim of the textbook outright, among those that it has tested."
	case len(found) == 0:
		return "The textbook's claims do not hold for: " + list(others) + "."
	case len(found) > named || len(others) > 0:
		return "Contrary to the textbook, " + strings.Join(found[:min(named, len(found))], ", and ") + ". Some other claims do not hold either."
	}
	return "Contrary to the textbook, " + strings.Join(found, ", and ") + "."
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
