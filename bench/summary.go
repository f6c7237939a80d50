package bench

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// A brief is one of the textbook's rows, with cells that fit into 21 columns.
type brief struct {
	how    string
	claims map[string]string
	lines  []briefLine
}

// A briefLine is a line of figures. figure returns "" if there is no valid result.
type briefLine struct {
	label  string
	figure func(*Result, *comparison) string
}

// briefs has an entry for each of textbookRows.
var briefs = []brief{
	{
		"Redis fails over to a replica that lags; the others lose their majority",
		map[string]string{"redis": "AP", "zookeeper": "CP", "etcd": "CP (Raft)"},
		[]briefLine{{"measured", func(r *Result, _ *comparison) string {
			switch {
			case r.Failover.Ran && len(r.Failover.Value.Violations) == 0:
				return "2 holders for " + dur(median(r.Failover.Value.Following))
			case r.Backend == "redis" || !r.Loss.Ran || len(r.Loss.Value.Violations) > 0:
				return ""
			case r.Loss.Value.Granted:
				return "grants locks"
			}
			return "grants no lock"
		}}},
	},
	{
		fmt.Sprintf("most cycles of Lock and Unlock per second, up to %d callers with a name each", mostContenders),
		map[string]string{"redis": "100k+ QPS, 10 × ZK", "zookeeper": "low: 10k QPS", "etcd": "medium"},
		[]briefLine{
			{"recipe", func(r *Result, _ *comparison) string { return ifValid(peak(r.Plain.byCallers()), rate) }},
			{"  in QPS", func(r *Result, all *comparison) string {
				return ifValid(peak(r.Plain.byCallers()), func(l Load) string {
					if ratio := all.redisOverZooKeeper(); r.Backend == "redis" && ratio > 0 {
						return fmt.Sprintf("%s, %s × ZK", count(l.qps()), factor(ratio))
					}
					return count(l.qps())
				})
			}},
			{"  limit", func(r *Result, all *comparison) string {
				return ifValid(peak(r.Plain.byCallers()), func(l Load) string { return l.Cores.bound(r.Backend, all.cores) })
			}},
			{"distlock", func(r *Result, _ *comparison) string { return ifValid(peak(r.byCallers()), rate) }},
		},
	},
	{
		"median with 0 / 1 / 5 ms added to each round trip; the verdict is for 2 ms",
		map[string]string{"redis": "1–3 ms", "zookeeper": "10–50 ms", "etcd": "5–20 ms"},
		[]briefLine{
			{"recipe", func(r *Result, _ *comparison) string { return r.Plain.Latency.medians() }},
			{"distlock", func(r *Result, _ *comparison) string { return r.Latency.medians() }},
		},
	},
	{
		"time from kill -9 of the holder until a waiter has the lock",
		map[string]string{"redis": "by TTL expiry", "zookeeper": "released at once", "etcd": "lease heartbeat"},
		[]briefLine{{"measured", func(r *Result, _ *comparison) string {
			if c := r.Crash.Value; r.Crash.Ran && len(c.Violations) == 0 {
				return fmt.Sprintf("%s, %.2f × TTL", dur(c.median()), c.ofTTL())
			}
			return ""
		}}},
	},
	{
		"the holder locks again",
		map[string]string{"redis": "do it yourself", "zookeeper": "do it yourself", "etcd": "do it yourself"},
		[]briefLine{{"distlock", func(r *Result, _ *comparison) string {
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
		fmt.Sprintf("grants out of turn, %d clients on one name", hotContenders),
		map[string]string{"redis": "none by default", "zookeeper": "FIFO by design", "etcd": "possible with watch"},
		[]briefLine{
			{"recipe", func(r *Result, _ *comparison) string { return ifValid(r.Plain.Hot, outOfTurn) }},
			{"distlock", func(r *Result, _ *comparison) string { return ifValid(r.Hot, outOfTurn) }},
		},
	},
	{
		"requests per cycle, for a free / a contended lock",
		map[string]string{"redis": "simple: one command", "zookeeper": "medium: needs Curator", "etcd": "medium"},
		[]briefLine{{"recipe", func(r *Result, _ *comparison) string { return requestsPerCycle(r.Plain.Alone, r.Plain.Hot) }}},
	},
	{
		"cannot be measured",
		map[string]string{"redis": "high concurrency", "zookeeper": "strong consistency", "etcd": "leader election"},
		[]briefLine{{"advice", func(r *Result, _ *comparison) string { return briefUses[r.Backend] }}},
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

func ifValid(o Outcome[Load], figure func(Load) string) string {
	if !valid(o) {
		return ""
	}
	return figure(o.Value)
}

func outOfTurn(l Load) string { return percent(l.OutOfTurn) }

var verdictMarks = map[Verdict]string{Reproduced: "✓ ", Borderline: "≈ ", Differs: "✗ "}

// summaryHeight leaves two lines of a screen of 45 for the messages of the command.
const summaryHeight = 43

// WriteSummary writes the eight rows of the textbook's table with claims, results and verdicts. For up
// to four backends without [Config.Servers], it needs at most 43 lines of 100 columns.
// [Report.WriteTerminal] writes all rows.
func (r *Report) WriteSummary(w io.Writer) error {
	const labelWidth = 12
	column := r.columnWidth(labelWidth)
	var b strings.Builder
	line := func(label string, cell func(i int, res *Result) string) {
		cells := [][]string{{"  " + label}}
		for i, res := range r.Results {
			cells = append(cells, wrap(cmp.Or(cell(i, res), "–"), column-1, true))
		}
		writeCells(&b, labelWidth, column, cells)
	}
	s := r.Setup
	b.WriteString(chapter + "\n")
	if date := s.Date.Format(time.DateOnly); r.given() {
		b.WriteString(clip(fmt.Sprintf("%s, took %v, clients on %d cores of %s", date, s.Took, s.Cores, s.CPU), terminalWidth) + "\n")
		for _, res := range r.Results {
			b.WriteString(clip(res.title()+": "+res.URL, terminalWidth) + "\n")
		}
		line("", func(_ int, res *Result) string { return res.title() })
	} else {
		b.WriteString(clip(fmt.Sprintf("%s, took %v, servers: %s, %d shared cores of %s", date, s.Took, s.Provider, s.Cores, s.CPU), terminalWidth) + "\n")
		line("", func(_ int, res *Result) string { return clip(res.heading(), column-1) })
	}

	all := newComparison(r.Results, s.Cores)
	for i, row := range compare(r.Results, s.Cores)[:len(briefs)] {
		how := briefs[i].how
		if r.given() {
			how = cmp.Or(briefsGiven[row.Dimension], how)
		}
		b.WriteString(rule(row.Dimension + ": " + how))
		line("claim", func(_ int, res *Result) string { return briefs[i].claims[res.Backend] })
		for _, l := range briefs[i].lines {
			line(l.label, func(_ int, res *Result) string { return l.figure(res, all) })
		}
		line("verdict", func(j int, _ *Result) string { return row.Cells[j].briefVerdict(row) })
	}

	// What went wrong comes first, and may take several lines: its cause is at its end.
	var footer []string
	for _, text := range r.closing() {
		footer = append(footer, wrap(text, terminalWidth, false)...)
	}
	room := max(3, summaryHeight-strings.Count(b.String(), "\n"))
	if r.given() { // the list of URLs may have taken the room
		room = max(room, len(footer)+1)
	}
	if len(footer) < room {
		footer = append(footer, "recipe: the server's documented lock, without distlock; verdicts judge it. ±: spread of 3 rounds.")
	} else if len(footer) > room {
		const more = " … -full has more."
		footer = append(footer[:room-1], strings.TrimSuffix(clip(footer[room-1], terminalWidth-len(more)), "…")+more)
	}
	b.WriteString(strings.Join(footer, "\n") + "\n")
	_, err := io.WriteString(w, b.String())
	return err
}

// heading names the backend, and its servers if they have started.
func (r *Result) heading() string {
	switch {
	case r.Version == "":
		return r.title()
	case r.Backend == "redlock":
		return fmt.Sprintf("Redlock, %d nodes", r.Servers)
	case r.Servers == 1:
		return r.Version
	}
	return fmt.Sprintf("%d × %s", r.Servers, r.Version)
}

func (c Cell) briefVerdict(row Row) string {
	switch {
	case c.Claim == "" && !slices.Contains([]Verdict{NotMeasured, Violated}, c.Verdict):
		return "no claim"
	case row.Dimension == "performance" && c.Backend != "etcd" && verdictMarks[c.Verdict] != "":
		return verdictMarks[c.Verdict] + "ratio " + string(c.Verdict)
	case c.Direction != "":
		return verdictMarks[c.Verdict] + string(c.Verdict) + ": " + c.Direction
	}
	return verdictMarks[c.Verdict] + string(c.Verdict)
}

// clip makes s one line of at most width characters.
func clip(s string, width int) string {
	s = strings.Join(wrap(s, len(s)+1, false), " ")
	if utf8.RuneCountInString(s) <= width {
		return s
	}
	return string([]rune(s)[:width-1]) + "…"
}
