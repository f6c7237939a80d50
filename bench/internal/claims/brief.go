package claims

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// A SummaryRow is one of the textbook's rows in short.
type SummaryRow struct {
	Dimension, How string
	Lines          []SummaryLine // the figures, and then the claims with their verdicts
}

// A SummaryLine has a cell for each backend. A cell is empty if there is nothing to say.
type SummaryLine struct {
	Label string
	Cells []string
}

// Legend explains the rows of Summary.
var Legend = []string{
	"Claims: ✓ holds (figures within 2 ×), ✗ wrong, ≈ borderline, ↕ depends on the load, ? not judged.",
	"They are judged without distlock. A busy client batches calls. A dash means not measured.",
}

// Summary judges the results of r, and returns the rows of the textbook's table in short.
func Summary(r *results.Report) (rows []SummaryRow) {
	for i, row := range Compare(r.Results, r.Setup.Cores)[:len(briefs)] {
		out := SummaryRow{Dimension: row.Dimension, How: briefs[i].how}
		for _, l := range briefs[i].lines {
			line := SummaryLine{Label: l.label}
			for _, res := range r.Results {
				line.Cells = append(line.Cells, l.figure(res))
			}
			out.Lines = append(out.Lines, line)
		}
		line := SummaryLine{Label: "textbook claims"}
		if row.Dimension == "acquire latency" {
			line.Label = "textbook, at 2 ms"
		}
		for j, c := range row.Cells {
			claim := judgedClaim(briefs[i].claims[c.Backend], c.Verdict)
			if row.Dimension == "performance" && judgedAtClientLimit(r.Results[j], r.Setup.Cores) {
				claim, out.How = claim+"*", briefs[i].how+"; * bound by client CPU"
			}
			line.Cells = append(line.Cells, claim)
		}
		out.Lines = append(out.Lines, line)
		rows = append(rows, out)
	}
	return rows
}

func judgedClaim(claim string, v results.Verdict) string {
	switch {
	case v == results.Violated:
		return string(v)
	case claim == "":
		return "no claim"
	}
	return cmp.Or(marks[v], "?") + " " + claim
}

// A brief is one of the textbook's rows, with labels of up to 17 columns and cells of up to 19.
type brief struct {
	how    string // has the unit, and says which way is better
	claims map[string]string
	lines  []briefLine
}

// A briefLine is a line of figures. figure returns "" if there is no valid result.
type briefLine struct {
	label  string
	figure func(*results.Result) string
}

const withoutLibrary = "without distlock"

// briefs has an entry for each of textbookRows.
var briefs = []brief{
	{
		"time with two holders / without new locks when a server fails (lower is better)",
		map[string]string{"redis": "stays available", "zookeeper": "stays exclusive", "etcd": "stays exclusive"},
		[]briefLine{
			{"distlock", func(r *results.Result) string { return briefFault(twoHolders(r), pause(r)) }},
			{withoutLibrary, func(r *results.Result) string {
				return briefFault(worstOverlap(r.Plain.Forgotten), pauseOf(r.Plain.Forgotten))
			}},
		},
	},
	{
		"locks/s (higher is better), and a lock's cost in the first row",
		map[string]string{"redis": "≥ 10 × ZooKeeper", "zookeeper": "≤ 1/10 of Redis", "etcd": "in between"},
		[]briefLine{
			{"fleet, new names", func(r *results.Result) string { return ifValid(r.Fleet, format.Rate) }},
			{withoutLibrary, func(r *results.Result) string { return ifValid(r.Plain.Fleet, format.Rate) }},
			{"fleet with fsync", func(r *results.Result) string {
				if r.Durability == results.OnDisk {
					return ifValid(r.Fleet, format.Rate)
				}
				return ifValid(r.FleetFsync, format.Rate)
			}},
			{"one busy client", func(r *results.Result) string { return ifValid(results.Peak(r.ByCallers()), format.Rate) }},
			{"servers' CPU/lock", func(r *results.Result) string { return fleetCost(r, ServerCPU) }},
			{"disk writes/lock", func(r *results.Result) string {
				return fleetCost(r, func(l results.Load) string { return DiskBytes(l, r.Durability) })
			}},
		},
	},
	{
		"median ms to lock at +0/1/5 ms per round trip, widest spread (lower is better)",
		map[string]string{"redis": "1–3 ms", "zookeeper": "10–50 ms", "etcd": "5–20 ms"},
		[]briefLine{{"distlock", func(r *results.Result) string { return format.BriefMedians(r.Latency) }}},
	},
	{
		"longest wait for a lock whose holder was killed (lower is better)",
		map[string]string{"redis": "waits for the TTL", "zookeeper": "free at once", "etcd": "waits for the TTL"},
		[]briefLine{{"distlock", func(r *results.Result) string {
			if wait := crashWait(r); wait > 0 {
				return ofTTL(wait, r.Crash.Value.TTL)
			}
			return ""
		}}},
	},
	{
		"whether a holder can take its own lock again",
		map[string]string{"redis": "client must count", "zookeeper": "client must count", "etcd": "client must count"},
		[]briefLine{{"distlock", func(r *results.Result) string {
			switch {
			case !r.Reentry.Ran:
				return ""
			case !r.Reentry.Value.Counted:
				return "no"
			}
			return "yes"
		}}},
	},
	{
		fmt.Sprintf("locks granted out of turn, when %d clients compete for one name (lower is fairer)", results.HotContenders),
		map[string]string{"redis": "no order", "zookeeper": "in order", "etcd": "in order"},
		[]briefLine{
			{"distlock", func(r *results.Result) string { return ifValid(r.Contended(), outOfTurn) }},
			{withoutLibrary, func(r *results.Result) string { return ifValid(r.Plain.Contended(), outOfTurn) }},
		},
	},
	{
		"requests to take and release a free / a contended lock (fewer is simpler)",
		map[string]string{"redis": "simple", "zookeeper": "medium", "etcd": "medium"},
		[]briefLine{{withoutLibrary, func(r *results.Result) string {
			return strings.TrimSuffix(requestsPerCycle(r.Plain.Alone, r.Plain.Contended()), " requests")
		}}},
	},
	{
		"advice, not measured. A paused holder can always write late: see docs/using/fencing.md",
		map[string]string{"redis": "high concurrency", "zookeeper": "finance, config", "etcd": "leader election"},
		[]briefLine{{"use if 2 holders", func(r *results.Result) string { return briefUses[r.Backend] }}},
	},
}

var briefUses = map[string]string{
	"memory": "(only for tests)", "redis": "only repeat work", "redlock": "only repeat work",
	"zookeeper": "would do harm", "etcd": "would do harm",
}

func ifValid(o results.Outcome[results.Load], figure func(results.Load) string) string {
	if !results.Valid(o) {
		return ""
	}
	return figure(o.Value)
}

func outOfTurn(l results.Load) string { return format.Percent(l.OutOfTurn) }

// none is the figure for a fault in which no lock had two holders.
const none = "none"

// twoHolders returns the longest time with two holders after a server has failed, or "" if that is unknown.
func twoHolders(r *results.Result) string {
	if results.OnRedis(r.Backend) {
		return worstOverlap(r.ByDefault())
	}
	if k := r.Killed; !k.Ran || k.Value.Lost > 0 || len(k.Value.Violations) > 0 {
		return ""
	}
	return none
}

func worstOverlap(o results.Outcome[results.Failover]) string {
	switch {
	case !o.Ran || len(o.Value.Violations) > 0:
		return ""
	case o.Value.Worst() == 0:
		return none
	}
	return ofTTL(o.Value.Worst(), o.Value.TTL)
}

// pause returns the time without a new lock after a server has failed, or "" if that is unknown.
func pause(r *results.Result) string {
	if results.OnRedis(r.Backend) {
		return pauseOf(r.ByDefault())
	}
	if k := r.Killed; k.Ran && len(k.Value.Violations) == 0 {
		return format.Duration(results.Longest(k.Value.Lock))
	}
	return ""
}

func pauseOf(o results.Outcome[results.Failover]) string {
	if worstOverlap(o) == "" || o.Value.Pause == 0 {
		return ""
	}
	return format.Duration(o.Value.Pause)
}

func briefFault(twoHolders, pause string) string {
	if twoHolders == "" && pause == "" {
		return ""
	}
	twoHolders, _, _ = strings.Cut(twoHolders, ",") // without its share of the TTL
	return cmp.Or(twoHolders, "–") + " / " + cmp.Or(pause, "–")
}

// crashWait returns the longest wait for the lock of a killed holder, or 0 if that is unknown.
func crashWait(r *results.Result) time.Duration {
	if c := r.Crash; c.Ran && len(c.Value.Violations) == 0 {
		return results.Longest(c.Value.Samples)
	}
	return 0
}
