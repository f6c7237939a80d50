package bench

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/render"
	"example.com/distlock/bench/internal/results"
)

var publish = flag.String("publish", "", "report.json `file` whose figures TestPublished writes into the README and the docs")

// TestPublished checks that the figures in the README and the docs are those of the published
// report. With -publish, it replaces both.
func TestPublished(t *testing.T) {
	source := "../docs/comparison.json"
	if *publish != "" {
		source = *publish
	}
	report := readReport(t, source)
	r := report.internal()
	files := map[string]string{
		"../docs/comparison.json": written(t, report.WriteJSON),
		"../docs/comparison.md":   written(t, report.WriteMarkdown) + "\n`make readme` writes this page from [comparison.json](comparison.json). [Package bench](../bench/doc.go) has the method.\n",
		"../docs/comparison.svg":  written(t, func(w io.Writer) error { return render.ReadmeChart(w, r) }),
	}
	for _, name := range []string{"../README.md", "../docs/choosing.md", "../docs/capacity.md"} {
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

var (
	manyNames  = publishedRow{"cycles/s, many names", func(r *results.Result) string { return format.Rate(results.Peak(r.ByCallers()).Value) }}
	oneName    = publishedRow{"cycles/s, 8 clients on one name", func(r *results.Result) string { return format.Rate(r.Hot.Value) }}
	timeToLock = publishedRow{"time to lock, with 0 / 1 / 5 ms added to a round trip", func(r *results.Result) string { return format.Medians(r.Latency) }}
	twoHolders = publishedRow{"two holders when a server dies", func(r *results.Result) string {
		if f := r.Failover.Value; r.Failover.Ran {
			return fmt.Sprintf("for %s after a failover", format.Duration(results.Median(f.Following)))
		}
		if r.Killed.Value.Lost > 0 {
			return "unknown"
		}
		return "no"
	}}
	afterCrash = publishedRow{"lock free after its holder's crash", func(r *results.Result) string { return format.Duration(r.Crash.Value.Median()) }}
)

// region is the round trip between two regions that docs/capacity.md calculates with.
const region = 70 * time.Millisecond

// roundTrips returns how many round trips Lock takes one after another.
func roundTrips(r *results.Result) float64 {
	return float64(r.Latency.Far.Value.Acquire.P50-r.Latency.Near.Value.Acquire.P50) / float64(results.FarDelay-results.NearDelay)
}

func acrossRegions(r *results.Result) time.Duration {
	return r.Latency.Far.Value.Acquire.P50 + time.Duration(roundTrips(r)*float64(region-results.FarDelay))
}

var publishedTables = map[string][]publishedRow{
	"summary": {manyNames, oneName, timeToLock, afterCrash, twoHolders},
	"safety": {
		twoHolders,
		{"holder that is cut off is told before a rival gets in, at the closest cut, by", func(r *results.Result) string { return format.Duration(-slices.Max(r.Partition.Value.Overlaps())) }},
		{"longest call after a server is killed", func(r *results.Result) string {
			k := r.Killed.Value
			if longest := format.Duration(slices.Max(slices.Concat(k.Renewal, k.Release, k.Handoff, k.Lock))); r.Servers > 1 {
				return longest
			}
			return "until it is back"
		}},
		afterCrash,
	},
	"speed": {manyNames, oneName, timeToLock, {"CPU time of all servers for a cycle", func(r *results.Result) string { return format.Duration(results.Peak(r.ByCallers()).Value.ServerCPU()) }}},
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
	switch s := r.Setup; name {
	case "summary":
		fmt.Fprintf(&b, "\nA cycle is one Lock and one Unlock. Clients and servers ran on one machine, the servers as %s.\nThey shared %d cores (%s). The TTL in the last two rows is %v.\n", s.Provider, s.Cores, s.CPU, s.CrashTTL)
	case "safety":
		fmt.Fprintf(&b, "\nThe TTL is %v, and %v in the third row.\n", s.CrashTTL, s.TTL)
	}
	return b.String()
}
