package render

import (
	"encoding/xml"
	"errors"
	"io"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/render/chart"
	"example.com/distlock/bench/internal/results"
)

// chartedReport returns a Report with a value for each point of each chart.
func chartedReport(backends ...string) *results.Report {
	r := &results.Report{Setup: results.Setup{Date: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), CPU: "some CPU", Cores: 2}}
	for i, backend := range backends {
		res := &results.Result{Backend: backend, Servers: 3, Loopback: true}
		slow := 1 + 2*i
		step := time.Duration(slow) * time.Millisecond
		quantiles := func(p50 time.Duration) results.Quantiles {
			return results.Quantiles{Count: 600, P50: p50, P90: 2 * p50, P99: 4 * p50, Max: 9 * p50}
		}
		load := func(callers int, rate float64) results.Outcome[results.Load] {
			rate *= math.Sqrt(float64(callers)) / float64(slow)
			return results.Outcome[results.Load]{Ran: true, Value: results.Load{Contenders: callers, CyclesPerSecond: rate, Rates: []float64{rate * 0.8, rate, rate * 1.1},
				Acquire: quantiles(step), Shares: []int64{5, 5, 5, 5, 5, 5, 5, 5}}}
		}
		latencies := func(trips int) results.Latencies {
			at := func(added time.Duration) results.Outcome[results.Latency] {
				return results.Outcome[results.Latency]{Ran: true, Value: results.Latency{Rate: 300, Acquire: quantiles(time.Duration(trips) * (step/5 + added))}}
			}
			return results.Latencies{Direct: at(0), Near: at(time.Millisecond), Far: at(5 * time.Millisecond)}
		}
		res.Alone, res.Few, res.Many, res.Most, res.Hot = load(1, 4000), load(8, 4000), load(64, 4000), load(256, 4000), load(8, 1000)
		res.Latency, res.Fleet = latencies(1), load(64, 1000)
		if backend != "memory" {
			res.Plain = results.Plain{Alone: load(1, 5000), Few: load(8, 5000), Many: load(64, 5000), Most: load(256, 5000), Hot: load(8, 900), Latency: latencies(2)}
			res.Plain.Hot.Value.Shares, res.Plain.Hot.Value.OutOfTurn = []int64{0, 0, 1, 2, 2, 5, 10, 20}, 0.9
			times := []time.Duration{10 * step, 100 * step}
			res.Killed.Set(results.Recovery{Renewal: times, Release: times, Handoff: times, Lock: times}, nil)
			res.Silent = res.Killed
			res.Crash.Set(results.Crash{TTL: 3e9, Samples: []time.Duration{21e8, 25e8, 29e8}}, nil)
			res.Partition.Set(results.Partition{TTL: 3e9, Told: []time.Duration{28e8, 20e8}, Rival: []time.Duration{31e8, 21e8}}, nil)
		}
		r.Results = append(r.Results, res)
	}
	for dimension := range strings.FieldsSeq("one two three four five six seven eight nine") {
		row := results.Row{Dimension: "row " + dimension, How: "how"}
		for _, backend := range backends {
			row.Cells = append(row.Cells, results.Cell{Backend: backend, Figure: "figure", Verdict: results.NotComparable, Reason: claims.NoClaim})
		}
		r.Table = append(r.Table, row)
	}
	return r
}

var (
	htmlSVG      = regexp.MustCompile(`(?s)<svg.*?</svg>`)
	htmlBadValue = regexp.MustCompile(`NaN|Inf\b|ZgotmplZ|[ "]-\d+[ "]|[ "]\d{5,}[ "]`)
	htmlResource = regexp.MustCompile(`<(script|link|img|image|iframe)|\bsrc=|href="[^#]|url\(|@import`)
)

// writePages returns the page and the SVG file. It checks what must hold for any report.
func writePages(t *testing.T, r *results.Report) (page, picture string) {
	t.Helper()
	var a, b strings.Builder
	if err := errors.Join(HTML(&a, r), SVG(&b, r)); err != nil {
		t.Fatal(err)
	}
	both := a.String() + b.String()
	if found := htmlResource.FindString(both); found != "" {
		t.Errorf("outside resource: %s", found)
	}
	for _, svg := range htmlSVG.FindAllString(both, -1) {
		if found := htmlBadValue.FindString(svg); found != "" {
			t.Errorf("%q in %.100s", found, svg)
		}
		for d := xml.NewDecoder(strings.NewReader(svg)); ; {
			if _, err := d.Token(); err == io.EOF {
				break
			} else if err != nil {
				t.Fatalf("%v in %.100s", err, svg)
			}
		}
	}
	return a.String(), b.String()
}

// wantInOrder checks that page contains parts in this order.
func wantInOrder(t *testing.T, page string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		var ok bool
		if _, page, ok = strings.Cut(page, part); !ok {
			t.Fatalf("%q is missing or too early", part)
		}
	}
}

func TestHTMLOfCompleteReport(t *testing.T) {
	r := chartedReport("redis", "redlock", "zookeeper", "etcd")
	page, picture := writePages(t, r)
	wantInOrder(t, page, "<title>Lock backends compared", "<h1>Lock backends compared", "some CPU", "Redis is fastest",
		"no lock of distlock had two holders on ZooKeeper and etcd", "Chart: Throughput of a fleet", "Chart: Time to lock.", "row one", "row eight",
		`id="throughput"`, `id="latency"`, `id="recovery"`, `id="fairness"`, "row nine", `id="method"`, `id="checks"`)
	if n := strings.Count(page, `role="img"`); n != 11 {
		t.Errorf("%d charts, want 11", n)
	}
	for _, unwanted := range []string{"Not drawn", `class="problem"`, `class="verdict`} {
		if strings.Contains(page, unwanted) {
			t.Errorf("the page contains %q", unwanted)
		}
	}
	wantInOrder(t, picture, "Throughput of a fleet", "8,000", "Redis", "etcd", "plain recipe")
	if len(picture) > 25_000 {
		t.Errorf("the SVG file has %d bytes", len(picture))
	}
	if page2, picture2 := writePages(t, r); page2 != page || picture2 != picture {
		t.Error("the output is not deterministic")
	}
}

func TestHTMLCell(t *testing.T) {
	r := chartedReport("redis")
	r.Table[0].Cells[0] = results.Cell{Backend: "redis", Claim: "slow", Figure: "plain recipe: 1 ms\ndistlock: 2 ms\n\na detail", Verdict: results.Differs, Direction: "faster", Reason: "because"}
	page, _ := writePages(t, r)
	wantInOrder(t, page, "row one", "<summary>", ">plain recipe<", ">1\u00a0ms<", ">distlock<", ">2\u00a0ms<", "claim: slow", "differs: faster",
		"</summary>", "because", "a detail", "</details>", "row two")
}

func TestHTMLKeepsTextAsText(t *testing.T) {
	const text = `</text></svg><b x="'>&` + "\x00"
	r := chartedReport(text, "etcd")
	r.Setup.CPU, r.Failures = text, []string{text}
	r.Results[1].Few = results.Outcome[results.Load]{Failure: text}
	r.Table[0] = results.Row{Dimension: text, How: text + "\n\n" + text, Cells: []results.Cell{{Backend: text, Claim: text, Figure: text + "\n\n" + text, Verdict: text, Direction: text, Reason: text}}}
	page, picture := writePages(t, r)
	if strings.Contains(page+picture, "<b ") {
		t.Error("text became markup")
	}
	wantInOrder(t, page, results.ErrIncomplete.Error(), `id="textbook"`, "etcd (8 callers) – &lt;/text&gt;")
}

func TestHTMLOfPartialReports(t *testing.T) {
	zeros := chartedReport("redis")
	load, latency := results.Outcome[results.Load]{Ran: true, Value: results.Load{Rates: []float64{0, 0}, Shares: []int64{0}}}, results.Outcome[results.Latency]{Ran: true}
	latency.Value.Acquire.Count = 1
	*zeros.Results[0] = results.Result{Backend: "redis", Alone: load, Hot: load, Latency: results.Latencies{Direct: latency},
		Killed: results.Outcome[results.Recovery]{Ran: true, Value: results.Recovery{Renewal: []time.Duration{0}}},
		Crash:  results.Outcome[results.Crash]{Ran: true}, Partition: results.Outcome[results.Partition]{Ran: true}}
	stalled := chartedReport("redis")
	stalled.Results[0].Many.Value.Rates[0] = 0

	for name, tt := range map[string]struct {
		report *results.Report
		charts int
		want   string
	}{
		"empty":         {&results.Report{Interrupted: true}, 0, "problem: interrupted"},
		"no servers":    {&results.Report{Results: []*results.Result{{Backend: "etcd", Failure: "did not start"}}}, 0, "etcd; etcd, plain – did not start"},
		"memory":        {chartedReport("memory"), 7, "in memory – it has no servers"},
		"five backends": {chartedReport("memory", "redis", "redlock", "zookeeper", "etcd"), 11, "in memory"},
		"zeros":         {zeros, 2, "Redis (1 caller) – " + chartZero},
		"stalled round": {stalled, 11, "32,000"},
	} {
		t.Run(name, func(t *testing.T) {
			page, _ := writePages(t, tt.report)
			wantInOrder(t, page, tt.want)
			if n := strings.Count(page, `role="img"`); n != tt.charts {
				t.Errorf("%d charts, want %d", n, tt.charts)
			}
		})
	}
}

func TestChartsLeaveOutViolations(t *testing.T) {
	r := chartedReport("redis")
	res, bad := r.Results[0], []string{"two holders"}
	for _, o := range []*results.Outcome[results.Load]{&res.Alone, &res.Few, &res.Many, &res.Most, &res.Hot, &res.Fleet} {
		o.Value.Violations = bad
	}
	res.Killed.Value.Violations, res.Silent.Value.Violations, res.Crash.Value.Violations, res.Partition.Value.Violations = bad, bad, bad, bad
	res.Plain, res.Latency = results.Plain{}, results.Latencies{}
	page, picture := writePages(t, r)
	if strings.Contains(page, `role="img"`) || strings.Contains(page, "32,000") || strings.Contains(picture, `class="marker`) {
		t.Error("an invalid result is shown")
	}
	if n := strings.Count(page, "violation: two holders"); n != 8 {
		t.Errorf("%d figures name the violation, want 8", n)
	}
}

func TestChartsFollowTheData(t *testing.T) {
	r := view{chartedReport("redis")}
	r.Results[0].Killed.Value.Lost = 1
	wantLine := func(c chart.Lines, i int, want ...float64) {
		t.Helper()
		var got []float64
		for _, p := range c.Series[i].Points {
			got = append(got, p.X, math.Round(p.Y))
		}
		if !slices.Equal(got, want) || c.Series[i].Style.Hollow != (i == 1) {
			t.Errorf("%s, line %d: got %v in %+v, want %v", c.Y.Name, i, got, c.Series[i].Style, want)
		}
	}
	_, c := r.throughputFigure()
	wantLine(c, 0, 1, 4000, 8, 11314, 64, 32000, 256, 64000)
	wantLine(c, 1, 1, 5000, 8, 14142, 64, 40000, 256, 80000)
	_, c = r.percentileFigure()
	wantLine(c, 0, 0, 2e5, 1, 4e5, 2, 8e5, 3, 18e5)
	_, c = r.roundTripFigure()
	wantLine(c, 1, 0, 4e5, 1e6, 24e5, 5e6, 104e5)

	row := func(f chartFigure, i int) chart.Row { return f.Chart.(chart.Rows).Groups[0].Rows[i] }
	for name, tt := range map[string]struct{ got, want []float64 }{
		"median":          {row(r.medianFigure(), 0).Stack, []float64{2e5}},
		"median at +1 ms": {r.medianFigure().Chart.(chart.Rows).Groups[1].Rows[0].Stack, []float64{12e5}},
		"slowest renewal": {row(r.recoveryFigures()[0], 0).Markers, []float64{1e8}},
		"crashes":         {row(r.crashFigure(), 0).Markers[:1], []float64{0.7}},
		"rivals":          {row(r.partitionFigure(), 1).Markers[1:], []float64{0.7}},
		"plain shares":    {row(r.shareFigure(), 1).Stack[:3], []float64{0.5, 0.25, 0.125}},
		"p99 to max":      {row(r.waitFigure(), 0).Thin, []float64{4e6, 9e6}},
	} {
		if !slices.Equal(tt.got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, tt.got, tt.want)
		}
	}
	page, _ := writePages(t, r.Report)
	wantInOrder(t, page, "Redis lost 1 of 2 held locks", "Redis: margin 100 ms")

	r.Results[0].Partition.Value.Told[1] = 24e8
	page, _ = writePages(t, r.Report)
	wantInOrder(t, page, "Redis: two holders for 300 ms")
}

// The limit is that of bench.Config.Servers.
func TestSevenColumnsHaveSevenStyles(t *testing.T) {
	r := chartedReport("redis", "redlock", "zookeeper", "etcd", "redis", "redis", "redis")
	styles := map[chart.Style]bool{}
	for _, res := range r.Results {
		styles[view{r}.chartStyle(res)] = true
	}
	if len(styles) != len(r.Results) {
		t.Errorf("%d columns have %d styles", len(r.Results), len(styles))
	}
}
