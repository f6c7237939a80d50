package claims

import (
	"cmp"
	"fmt"
	"slices"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// A SummaryRow is one of the textbook's rows in short.
type SummaryRow struct {
	Dimension, How string
	Lines          []SummaryLine // the claims, the figures and the verdicts
}

// A SummaryLine has a cell for each backend. A cell is empty if there is nothing to say.
type SummaryLine struct {
	Label string
	Cells []string
}

// Summary judges the results of r, and returns the rows of the textbook's table in short.
func Summary(r *results.Report) (rows []SummaryRow) {
	all := newComparison(r.Results, r.Setup.Cores)
	for i, row := range Compare(r.Results, r.Setup.Cores)[:len(briefs)] {
		out := SummaryRow{Dimension: row.Dimension, How: briefs[i].how}
		if r.Given() {
			out.How = cmp.Or(briefsGiven[row.Dimension], out.How)
		}
		line := func(label string, cell func(int, *results.Result) string) {
			l := SummaryLine{Label: label}
			for j, res := range r.Results {
				l.Cells = append(l.Cells, cell(j, res))
			}
			out.Lines = append(out.Lines, l)
		}
		line("claim", func(_ int, res *results.Result) string { return briefs[i].claims[res.Backend] })
		for _, l := range briefs[i].lines {
			line(l.label, func(_ int, res *results.Result) string { return l.figure(res, all) })
		}
		line("verdict", func(j int, _ *results.Result) string { return briefVerdict(row.Cells[j], row) })
		rows = append(rows, out)
	}
	return rows
}

// A brief is one of the textbook's rows, with cells that fit into 21 columns.
type brief struct {
	how    string
	claims map[string]string
	lines  []briefLine
}

// A briefLine is a line of figures. figure returns "" if there is no valid result.
type briefLine struct {
	label  string
	figure func(*results.Result, *comparison) string
}

// briefs has an entry for each of textbookRows.
var briefs = []brief{
	{
		"Redis fails over to a replica that lags; the others lose their majority",
		map[string]string{"redis": "AP", "zookeeper": "CP", "etcd": "CP (Raft)"},
		[]briefLine{{"measured", func(r *results.Result, _ *comparison) string {
			switch {
			case r.Failover.Ran && len(r.Failover.Value.Violations) == 0:
				return "2 holders for " + format.Duration(results.Median(r.Failover.Value.Following))
			case r.Backend == "redis" || !r.Loss.Ran || len(r.Loss.Value.Violations) > 0:
				return ""
			case r.Loss.Value.Granted:
				return "grants locks"
			}
			return "grants no lock"
		}}},
	},
	{
		fmt.Sprintf("most cycles of Lock and Unlock per second, up to %d callers with a name each", results.MostContenders),
		map[string]string{"redis": "100k+ QPS, 10 × ZK", "zookeeper": "low: 10k QPS", "etcd": "medium"},
		[]briefLine{
			{"recipe", func(r *results.Result, _ *comparison) string {
				return ifValid(results.Peak(r.Plain.ByCallers()), format.Rate)
			}},
			{"  in QPS", func(r *results.Result, all *comparison) string {
				return ifValid(results.Peak(r.Plain.ByCallers()), func(l results.Load) string {
					if ratio := all.redisOverZooKeeper(); r.Backend == "redis" && ratio > 0 {
						return fmt.Sprintf("%s, %s × ZK", format.Count(l.QPS()), factor(ratio))
					}
					return format.Count(l.QPS())
				})
			}},
			{"  limit", func(r *results.Result, all *comparison) string {
				return ifValid(results.Peak(r.Plain.ByCallers()), func(l results.Load) string { return bound(l.Cores, r.Backend, all.cores) })
			}},
			{"distlock", func(r *results.Result, _ *comparison) string {
				return ifValid(results.Peak(r.ByCallers()), format.Rate)
			}},
		},
	},
	{
		"median with 0 / 1 / 5 ms added to each round trip; the verdict is for 2 ms",
		map[string]string{"redis": "1–3 ms", "zookeeper": "10–50 ms", "etcd": "5–20 ms"},
		[]briefLine{
			{"recipe", func(r *results.Result, _ *comparison) string { return format.Medians(r.Plain.Latency) }},
			{"distlock", func(r *results.Result, _ *comparison) string { return format.Medians(r.Latency) }},
		},
	},
	{
		"time from kill -9 of the holder until a waiter has the lock",
		map[string]string{"redis": "by TTL expiry", "zookeeper": "released at once", "etcd": "lease heartbeat"},
		[]briefLine{{"measured", func(r *results.Result, _ *comparison) string {
			if c := r.Crash.Value; r.Crash.Ran && len(c.Violations) == 0 {
				return fmt.Sprintf("%s, %.2f × TTL", format.Duration(c.Median()), c.OfTTL())
			}
			return ""
		}}},
	},
	{
		"the holder locks again",
		map[string]string{"redis": "do it yourself", "zookeeper": "do it yourself", "etcd": "do it yourself"},
		[]briefLine{{"distlock", func(r *results.Result, _ *comparison) string {
			switch re := r.Reentry.Value; {
			case !r.Reentry.Ran:
				return ""
			case !re.Counted:
				return "not supported"
			default:
				return fmt.Sprintf("counts, %d requests", re.Requests)
			}
		}}},
	},
	{
		fmt.Sprintf("grants out of turn, %d clients on one name", results.HotContenders),
		map[string]string{"redis": "none by default", "zookeeper": "FIFO by design", "etcd": "possible with watch"},
		[]briefLine{
			{"recipe", func(r *results.Result, _ *comparison) string { return ifValid(r.Plain.Hot, outOfTurn) }},
			{"distlock", func(r *results.Result, _ *comparison) string { return ifValid(r.Hot, outOfTurn) }},
		},
	},
	{
		"requests per cycle, for a free / a contended lock",
		map[string]string{"redis": "simple: one command", "zookeeper": "medium: needs Curator", "etcd": "medium"},
		[]briefLine{{"recipe", func(r *results.Result, _ *comparison) string { return requestsPerCycle(r.Plain.Alone, r.Plain.Hot) }}},
	},
	{
		"cannot be measured",
		map[string]string{"redis": "high concurrency", "zookeeper": "strong consistency", "etcd": "leader election"},
		[]briefLine{{"advice", func(r *results.Result, _ *comparison) string { return briefUses[r.Backend] }}},
	},
}

// briefsGiven replaces some descriptions for the servers of Config.Servers.
var briefsGiven = map[string]string{
	"CAP tendency":    "needs servers that may be killed",
	"acquire latency": "median with 0 / 1 / 5 ms added to each round trip of the client",
}

var briefUses = map[string]string{
	"memory": "tests", "redis": "avoid double work", "redlock": "same, with redundancy",
	"zookeeper": "if 2 holders do harm", "etcd": "if 2 holders do harm",
}

func ifValid(o results.Outcome[results.Load], figure func(results.Load) string) string {
	if !results.Valid(o) {
		return ""
	}
	return figure(o.Value)
}

func outOfTurn(l results.Load) string { return format.Percent(l.OutOfTurn) }

var verdictMarks = map[results.Verdict]string{results.Reproduced: "✓ ", results.Borderline: "≈ ", results.Differs: "✗ "}

func briefVerdict(c results.Cell, row results.Row) string {
	switch {
	case c.Claim == "" && !slices.Contains([]results.Verdict{results.NotMeasured, results.Violated}, c.Verdict):
		return "no claim"
	case row.Dimension == "performance" && c.Backend != "etcd" && verdictMarks[c.Verdict] != "":
		return verdictMarks[c.Verdict] + "ratio " + string(c.Verdict)
	case c.Direction != "":
		return verdictMarks[c.Verdict] + string(c.Verdict) + ": " + c.Direction
	}
	return verdictMarks[c.Verdict] + string(c.Verdict)
}
