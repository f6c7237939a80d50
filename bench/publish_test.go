package bench

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/render"
	"example.com/distlock/bench/internal/results"
)

var publish = flag.String("publish", "", "report.json `file` whose figures TestPublished writes into the README and the docs")

// TestPublished checks that the figures in the README and the docs are those of the published
// report. With -publish, it replaces both.
func TestPublished(t *testing.T) {
	source := "../docs/reference/comparison.json"
	if *publish != "" {
		source = *publish
	}
	report := readReport(t, source)
	r := report.internal()
	if rev := r.Setup.Revision; rev == "" || strings.Contains(rev, "+") {
		t.Fatalf("%s was measured on revision %q; commit all changes, and measure again", source, rev)
	}
	files := map[string]string{
		"../docs/reference/comparison.json": written(t, report.WriteJSON),
		"../docs/reference/comparison.md":   written(t, report.WriteMarkdown) + "\n`make readme` writes this page from [comparison.json](comparison.json). See also [the method](../internals/benchmark.md).\n",
		"../docs/reference/comparison.svg":  written(t, func(w io.Writer) error { return render.ReadmeChart(w, r) }),
	}
	for _, name := range []string{"../README.md", "../docs/reference/capacity.md"} {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		files[name] = measuredBlock.ReplaceAllStringFunc(string(text), func(block string) string {
			name := measuredBlock.FindStringSubmatch(block)[1]
			if publishedTables[name] == nil {
				t.Fatalf("there is no table %q", name)
			}
			return fmt.Sprintf("<!-- begin measured: %s -->\n%s<!-- end measured -->", name, publishedTable(r, name))
		})
	}
	for name, want := range files {
		if *publish != "" {
			if err := os.WriteFile(name, []byte(want), 0o644); err != nil {
				t.Error(err)
			}
		} else if got, err := os.ReadFile(name); string(got) != want {
			t.Errorf("%s is out of date (%v); run go test ./bench -run TestPublished -publish %s", name, err, source)
		}
	}
}

// A reader must be able to check out the code that was measured. A rebase or a squash after make readme
// would replace its commit.
func TestPublishedCommitIsInTheHistory(t *testing.T) {
	if _, err := os.Stat("../.git"); err != nil { // git would look for a repository further up
		t.Skip("this copy has no history")
	}
	shallow, err := exec.Command("git", "rev-parse", "--is-shallow-repository").Output()
	if err != nil {
		t.Skipf("cannot read the history: %v", err)
	}
	rev := readReport(t, "../docs/reference/comparison.json").Setup.Revision
	switch out, err := exec.Command("git", "merge-base", "--is-ancestor", rev, "HEAD").CombinedOutput(); {
	case err == nil:
	case strings.TrimSpace(string(shallow)) == "true":
		t.Skipf("this shallow clone does not reach back to %s", rev)
	default:
		t.Errorf("the published figures are from commit %s, which is not in the history of HEAD; run make readme again (%v)\n%s", rev, err, out)
	}
}

// A run without root cannot see what containers write, and one on another system than Linux sees no costs at all.
func TestPublishedCostsAreKnown(t *testing.T) {
	for line := range strings.Lines(publishedTable(readReport(t, "../docs/reference/comparison.json").internal(), "summary")) {
		if strings.Contains(line, "unknown") {
			t.Errorf("run make readme on Linux, as root or with DISTLOCK_TESTBED=processes; the README has\n%s", line)
		}
	}
}

// readReport reads a complete report, and judges its results by today's rules.
func readReport(t *testing.T, name string) *Report {
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	var r Report
	if err := json.Unmarshal(data, &r); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	r = *judged(r.internal())
	if r.Err() != nil || len(r.Results) != len(Default) {
		t.Fatalf("%s must be a complete run of %v: %v", name, Default, r.Err())
	}
	for _, row := range r.Table {
		if i := slices.IndexFunc(row.Cells, func(c Cell) bool { return c.Verdict == NotMeasured }); i >= 0 {
			t.Fatalf("%s lacks %s of %s: %s", name, row.Dimension, row.Cells[i].Backend, row.Cells[i].Reason)
		}
	}
	return &r
}

var measuredBlock = regexp.MustCompile(`(?s)<!-- begin measured: (\w+) -->.*?<!-- end measured -->`)

type publishedRow struct {
	label  string
	figure func(*results.Result) string
}

// onScreen returns the figures of a line of the summary.
func onScreen(dimension, label string) func(*results.Result) string {
	return func(r *results.Result) string {
		rows := claims.Summary(&results.Report{Results: []*results.Result{r}})
		lines := rows[slices.IndexFunc(rows, func(row claims.SummaryRow) bool { return row.Dimension == dimension })].Lines
		return lines[slices.IndexFunc(lines, func(l claims.SummaryLine) bool { return l.Label == label })].Cells[0]
	}
}

// region is the round trip between two regions that docs/reference/capacity.md calculates with.
const region = 70 * time.Millisecond

// roundTrips returns how many round trips Lock takes one after another.
func roundTrips(r *results.Result) float64 {
	return float64(r.Latency.Far.Value.Acquire.P50-r.Latency.Near.Value.Acquire.P50) / float64(results.FarDelay-results.NearDelay)
}

func acrossRegions(r *results.Result) time.Duration {
	return r.Latency.Far.Value.Acquire.P50 + time.Duration(roundTrips(r)*float64(region-results.FarDelay))
}

var publishedTables = map[string][]publishedRow{
	"summary": {
		{"servers, and when they use fsync", func(r *results.Result) string {
			return fmt.Sprint(r.Servers, map[string]string{results.InMemory: ", never", results.OnDisk: ", for every lock"}[r.Durability])
		}},
		{"locks/s in a fleet: 32 Clients, a new name for each lock", onScreen("performance", "fleet, new names")},
		{"the same [without distlock](docs/internals/benchmark.md#distlock-and-the-plain-recipes), by the server's documented lock", onScreen("performance", "without distlock")},
		{"locks/s in the fleet with distlock, if every server uses fsync", onScreen("performance", "fleet with fsync")},
		{"locks/s in one busy Client, which reuses up to 256 names", onScreen("performance", "one busy client")},
		{"locks/s of 8 Clients on one name, held for 1 ms", func(r *results.Result) string { return format.Rate(r.Work.Value) }},
		{"CPU time for a lock in the fleet, summed over the servers", onScreen("performance", "servers' CPU/lock")},
		{"the same at the lower rate of a single caller", func(r *results.Result) string {
			return claims.ServerCPU(r.Alone.Value) + " at " + format.Count(r.Alone.Value.CyclesPerSecond) + "/s" + format.Spread(r.Alone.Value.Rates)
		}},
		{"written to disk for a lock in the fleet with fsync, summed over the servers", func(r *results.Result) string {
			return claims.DiskBytes(r.FleetFsync.Or(r.Fleet).Value, results.OnDisk)
		}},
		{"longest wait after a holder's crash", onScreen("client crash", "distlock")},
		{"longest time with two holders when a server fails", onScreen("CAP tendency", "by default")},
		{"the same, with a [quarantine](docs/deploying/redis.md#quarantine)", onScreen("CAP tendency", "quarantine option")},
	},
	"regions": {
		{"round trips of Lock, measured", func(r *results.Result) string { return fmt.Sprintf("%.1f", roundTrips(r)) }},
		{"time to lock at 70 ms, calculated", func(r *results.Result) string { return format.Duration(acrossRegions(r)) }},
		{"cycles/s of one caller, if Unlock takes as long", func(r *results.Result) string { return fmt.Sprintf("%.1f", 0.5/acrossRegions(r).Seconds()) }},
	},
}

func publishedTable(r *results.Report, name string) string {
	var b strings.Builder
	line := func(row publishedRow) {
		b.WriteString("| " + row.label + " |")
		for _, res := range r.Results {
			b.WriteString(" " + row.figure(res) + " |")
		}
		b.WriteByte('\n')
	}
	line(publishedRow{"distlock on", func(r *results.Result) string { return results.Title(r.Backend) }})
	line(publishedRow{"---", func(*results.Result) string { return "---" }})
	for _, row := range publishedTables[name] {
		line(row)
	}
	if s := r.Setup; name == "summary" {
		fmt.Fprintf(&b, "\nA rate counts cycles of Lock and Unlock, and ± is the spread of three rounds. The servers ran as %s, and shared %d cores\n", s.Provider, s.Cores)
		fmt.Fprintf(&b, "(%s) with the clients. An fsync took %s. In the last two rows, Redis fails over and a Redlock node restarts empty,\n", s.CPU, format.Duration(s.Fsync))
		fmt.Fprintf(&b, "while the holders are cut off from some servers. ZooKeeper and etcd lose their leader. The TTL is %v, or %v where the leader fails.\n", s.CrashTTL, s.TTL)
		last := r.Results[len(r.Results)-1]
		cpu := last.Fleet.Value.ServerCPU()
		cores := 5000 * cpu.Seconds()
		fmt.Fprintf(&b, "\n**To size servers, multiply:** 5,000 locks/s × %s on %s keep %.1f cores busy, on average %.1f on each of its %d servers.\n",
			format.Duration(cpu), last.Column(), cores, cores/float64(last.Servers), last.Servers)
	}
	return b.String()
}
