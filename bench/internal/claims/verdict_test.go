package claims

import (
	"strings"
	"testing"
	"time"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/results/resultstest"
)

func TestJudge(t *testing.T) {
	for _, c := range []struct {
		claim span
		v     float64
		want  results.Verdict
		how   string
	}{
		{span{1, 3}, 2, results.Reproduced, "within the claimed range"},
		{span{1, 3}, 0.75, results.Reproduced, "lower than claimed by a factor of 1.3"}, // within a factor of two
		{span{1, 3}, 0.59, results.Borderline, "lower than claimed by a factor of 1.7"},
		{span{1, 3}, 0.45, results.Borderline, "lower than claimed by a factor of 2.2"},
		{span{1, 3}, 0.39, results.Differs, "lower than claimed by a factor of 2.6"},
		{span{1, 3}, 0.03, results.Differs, "lower than claimed by a factor of 33"},
		{span{1, 3}, 4.7, results.Reproduced, "higher than claimed by a factor of 1.6"},
		{span{1, 3}, 5, results.Borderline, "higher than claimed by a factor of 1.7"},
		{span{1, 3}, 7.1, results.Borderline, "higher than claimed by a factor of 2.4"},
		{span{1, 3}, 7.3, results.Differs, "higher than claimed by a factor of 2.4"},
		{span{100_000, infinity}, 1e9, results.Reproduced, "within the claimed range"},
		{span{100_000, infinity}, 70_000, results.Reproduced, "lower than claimed by a factor of 1.4"},
		{span{100_000, infinity}, 52_000, results.Borderline, "lower than claimed by a factor of 1.9"},
		{span{100_000, infinity}, 30_000, results.Differs, "lower than claimed by a factor of 3.3"},
		{span{10_000, 10_000}, 15_000, results.Reproduced, "higher than claimed by a factor of 1.5"},
	} {
		if got, how := c.claim.judge(c.v); got != c.want || how != c.how {
			t.Errorf("%v judged by %v: %s, %s; want %s, %s", c.v, c.claim, got, how, c.want, c.how)
		}
	}
	for v, want := range map[float64]string{0.1: faster, 2: "", 30: slower} {
		if got, _ := (span{1, 3}).latency(v); got.Direction != want {
			t.Errorf("%v ms: %+v", v, got)
		}
	}
}

// backends has the results of a run by their backend.
type backends struct{ redis, redlock, zk, etcd *results.Result }

const ms = time.Millisecond

// agreeing returns a report that confirms every claim. Only the plain recipes do so: distlock's rates must not decide.
func agreeing() (*results.Report, backends) {
	r := resultstest.Full()
	b := backends{r.Results[0], r.Results[1], r.Results[2], r.Results[3]}
	for res, rate := range map[*results.Result]float64{b.redis: 9000, b.etcd: 1000, b.zk: 300} {
		res.Plain.Fleet.Value.CyclesPerSecond = rate
		setBusy(res, rate)
		res.Plain.Work.Value.RequestsPerCycle = 5
	}
	setLatency(b.zk, 3*ms, 90*ms) // only the time at 2 ms is in the range
	setLatency(b.etcd, 6*ms, 18*ms)
	b.zk.Crash.Value.Samples = []time.Duration{20 * ms}
	b.redis.Plain.Work.Value.OutOfTurn = 0.9
	b.redis.Work.Value.Rates, b.redis.Work.Value.RequestsPerCycle = []float64{5400}, 9
	b.redis.WorkPolling.Value.Rates = []float64{9000}
	b.redis.Plain.Forgotten.Value.Stranded = []time.Duration{5 * ms}
	return r, b
}

func setBusy(r *results.Result, rate float64) {
	for _, o := range []*results.Outcome[results.Load]{&r.Plain.Alone, &r.Plain.Few, &r.Plain.Many, &r.Plain.Most} {
		o.Value.CyclesPerSecond = rate
	}
}

func setRate(r *results.Result, rate float64) {
	r.Plain.Fleet.Value.CyclesPerSecond = rate
	setBusy(r, rate)
}

func setLatency(r *results.Result, near, far time.Duration) {
	r.Plain.Latency.Near.Value.Acquire.P50, r.Plain.Latency.Far.Value.Acquire.P50 = near, far
}

// Each verdict that a run can confirm must have a case in which it differs.
func TestVerdicts(t *testing.T) {
	const all = "redis zookeeper etcd"
	type change = func(*results.Result, backends)
	canDiffer := map[string]bool{}
	for _, c := range []struct {
		row, of string // of lists backends; each is passed to change, and judged afterwards
		want    results.Verdict
		change  change
	}{
		{"CAP tendency", "redis", results.Differs, func(r *results.Result, _ backends) { r.Plain.Forgotten = r.Quarantined }},
		{"CAP tendency", "zookeeper etcd", results.Differs, func(r *results.Result, _ backends) { r.Loss.Value.Granted = true }},
		{"performance", "redis zookeeper", results.Differs, func(_ *results.Result, b backends) { setRate(b.zk, 4000) }},
		{"performance", "redis zookeeper", results.Borderline, func(_ *results.Result, b backends) { setRate(b.zk, 1800) }},
		{"performance", "redis zookeeper", results.DependsOnLoad, func(_ *results.Result, b backends) { setBusy(b.zk, 4000) }},
		{"performance", "etcd", results.Differs, func(r *results.Result, _ backends) { setRate(r, 100) }},
		{"performance", "etcd", results.DependsOnLoad, func(r *results.Result, _ backends) { r.Plain.Fleet.Value.CyclesPerSecond = 100 }},
		{"performance", "redis", results.NotMeasured, func(r *results.Result, _ backends) {
			r.Plain.Fleet = results.Outcome[results.Load]{Failure: "no reply"}
		}},
		{"performance", all, results.Borderline, func(_ *results.Result, b backends) { b.zk.Warmup.Value.Steady = false }},
		{"speed ranking", all, results.Differs, func(_ *results.Result, b backends) { setRate(b.redis, 100) }},
		{"speed ranking", "zookeeper etcd", results.Borderline, func(_ *results.Result, b backends) { setRate(b.zk, 900) }},
		{"speed ranking", "zookeeper etcd", results.DependsOnLoad, func(_ *results.Result, b backends) { setBusy(b.zk, 2000) }},
		{"acquire latency", all, results.Differs, func(r *results.Result, _ backends) { setLatency(r, 200*ms, 300*ms) }},
		{"acquire latency", "zookeeper", results.Differs, func(r *results.Result, _ backends) { setLatency(r, ms, 9*ms) }},
		{"client crash", "redis etcd", results.Differs, func(r *results.Result, _ backends) { r.Crash.Value.Samples = []time.Duration{100 * ms} }},
		{"client crash", "zookeeper", results.Differs, func(r *results.Result, _ backends) { r.Crash.Value.Samples = []time.Duration{3200 * ms} }},
		{"re-entry", all, results.Differs, func(r *results.Result, _ backends) { r.Reentry.Value.Counted = false }},
		{"re-entry", all, results.Differs, func(r *results.Result, _ backends) { r.Reentry.Value.Requests = 2 }},
		{"fairness", all, results.Differs, func(r *results.Result, _ backends) { r.Plain.Work.Value.OutOfTurn = 0.9 - r.Plain.Work.Value.OutOfTurn }},
		{"complexity", "redis", results.Differs, func(r *results.Result, _ backends) { r.Plain.Alone.Value.RequestsPerCycle = 4 }},
		{"complexity", "zookeeper etcd", results.Differs, func(r *results.Result, _ backends) { r.Plain.Work.Value.RequestsPerCycle = 2 }},
		{"write limit", "zookeeper", results.Differs, func(r *results.Result, _ backends) { r.Reads.Value.CyclesPerSecond = 300 }},
		{"price of fairness", "redis", results.Differs, func(r *results.Result, _ backends) { r.Work.Value.Rates = []float64{9000} }},
		{"wake-up cost", "redis zookeeper", results.Differs, func(_ *results.Result, b backends) { b.zk.Work.Value.RequestsPerCycle = 20 }},
		{"double hold", "redis", results.Differs, func(r *results.Result, _ backends) { r.Plain.Forgotten.Value.Stranded = []time.Duration{2550 * ms} }},
	} {
		for backend := range strings.FieldsSeq(c.of) {
			r, b := agreeing()
			c.change(map[string]*results.Result{"redis": b.redis, "zookeeper": b.zk, "etcd": b.etcd}[backend], b)
			if got := resultstest.CellOf(t, Compare(r.Results, 2), c.row, backend); got.Verdict != c.want {
				t.Errorf("%s of %s: want %s, got %+v", c.row, backend, c.want, got)
			}
			canDiffer[c.row+backend] = canDiffer[c.row+backend] || c.want == results.Differs
		}
	}
	r, _ := agreeing()
	for _, row := range Compare(r.Results, 2) {
		for _, c := range row.Cells {
			if c.Verdict != results.NotComparable && (c.Verdict != results.Reproduced || !canDiffer[row.Dimension+c.Backend]) {
				t.Errorf("%s must be reproduced, and have a case in which it differs: %+v", row.Dimension, c)
			}
		}
	}
}

func TestNoVerdictWithoutResults(t *testing.T) {
	r := &results.Report{Results: []*results.Result{{Backend: "redis"}, {Backend: "redlock"}, {Backend: "zookeeper"}, {Backend: "etcd"}}}
	r.Table = Compare(r.Results, 2)
	for _, row := range r.Table {
		for _, c := range row.Cells {
			if marks[c.Verdict] != "" {
				t.Errorf("%s: %+v", row.Dimension, c)
			}
		}
	}
	if got := opening(r); got != "" {
		t.Errorf("%q", got)
	}
}

// opening returns the answers and findings of r, one in each line.
func opening(r *results.Report) string {
	var lines []string
	for _, a := range Answers(r) {
		lines = append(lines, a.Topic+": "+a.Text)
	}
	return strings.Join(append(lines, Findings(r)...), "\n")
}

func TestAnswers(t *testing.T) {
	for want, change := range map[string]func(*results.Report, backends){
		"Redis is fastest: 9,000 locks/s ±10 % (9,000 ±10 % with fsync).":                           func(*results.Report, backends) {},
		"etcd is fastest: 20,000 locks/s.":                                                          func(_ *results.Report, b backends) { b.etcd.Fleet.Value = results.Load{CyclesPerSecond: 20_000} },
		"Redis and etcd are about equally fast":                                                     func(_ *results.Report, b backends) { b.etcd.Fleet.Value.CyclesPerSecond = 8000 },
		"Redis and Redlock are about equally fast":                                                  func(_ *results.Report, b backends) { b.redlock.Fleet.Value.Rates[2] = 8500 },
		"do not hold for: write limit.":                                                             func(_ *results.Report, b backends) { b.zk.Reads.Value.CyclesPerSecond = 300 },
		"blocked its lock for up to 7.00 s":                                                         func(_ *results.Report, b backends) { b.etcd.Crash.Value.Samples = []time.Duration{1e9, 2e9, 7e9} },
		"two holders on Redis, ZooKeeper and etcd.":                                                 func(_ *results.Report, b backends) { b.redlock.Quarantined.Ran = false },
		"Safe: When a server died, no lock of distlock had two holders on Redis, Redlock and etcd.": func(_ *results.Report, b backends) { b.zk.Killed.Value.Lost = 1 },
		"node's restart, plain locks had two holders for up to 2.90 s.":                             func(*results.Report, backends) {},
		"default quarantine prevented that, and paused new locks for up to 50.00 s.":                func(*results.Report, backends) {},
		"of distlock had two holders on Redlock, ZooKeeper and etcd.":                               func(_ *results.Report, b backends) { b.redis.Quarantined.Value.Pause = 0 }, // as in a report of 0.5.0
		"two holders for up to 2.90 s.\n":                                                           func(_ *results.Report, b backends) { b.redlock.Quarantined.Ran = false },
		"Rough figures: The warm-up was too short for ZooKeeper,":                                   func(_ *results.Report, b backends) { b.zk.Warmup.Value.Steady = false },
		"refutes no claim": func(*results.Report, backends) {},
		"Contrary to the textbook, ZooKeeper does not free": func(_ *results.Report, b backends) { b.zk.Crash = b.etcd.Crash },
		"Draw no conclusions":                               func(r *results.Report, _ backends) { r.Violations = []string{"two holders"} },
	} {
		r, b := agreeing()
		change(r, b)
		r.Table = Compare(r.Results, 2)
		if got := opening(r); !strings.Contains(got, want) {
			t.Errorf("want %q in\n%s", want, got)
		}
	}
}

func TestPriceOfFairness(t *testing.T) {
	polls := results.Load{Rates: []float64{100, 200, 100}}
	for _, c := range []struct {
		queue  []float64
		figure string
		want   results.Verdict
	}{
		{[]float64{85, 160, 10}, "20 % less throughput\n\nspread ±38", results.Differs}, // one bad round does not decide
		{[]float64{60, 120, 60}, "40 % less", results.Reproduced},
		{[]float64{72, 144, 72}, "28 % less", results.Borderline},
		{[]float64{20, 40, 20}, "80 % less", results.Differs},
		{[]float64{150, 300, 150}, "none: 50 % more", results.Differs},
	} {
		if got := priceOfFairness(results.Load{Rates: c.queue}, polls); got.Verdict != c.want || !strings.HasPrefix(got.Figure, c.figure) {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

// A price of 29 % must not stand beside the verdict that it differs from 30 %.
func TestPriceWithoutWorkIsNotJudged(t *testing.T) {
	r, b := agreeing()
	b.redis.Work.Value.Rates, b.redis.Hot.Value.Rates, b.redis.Polling.Value.Rates = []float64{9000}, []float64{71}, []float64{100}
	rows := Compare(r.Results, 2)
	for row, want := range map[string]results.Verdict{"price of fairness": results.Differs, "price of fairness, no work": results.NotComparable} {
		if c := resultstest.CellOf(t, rows, row, "redis"); c.Verdict != want || strings.Contains(c.Figure, "29 %") == (want == results.Differs) {
			t.Errorf("%s: %+v", row, c)
		}
	}
}

func TestWriteLimit(t *testing.T) {
	r := &results.Result{Backend: "zookeeper"}
	r.Plain.Alone.Set(results.Load{Contenders: 1, CyclesPerSecond: 300}, nil)
	r.Plain.Few.Set(results.Load{Contenders: 8, CyclesPerSecond: 700}, nil)
	r.Plain.Many.Set(results.Load{Contenders: 64, CyclesPerSecond: 900}, nil)
	r.Plain.Most.Set(results.Load{Contenders: 256, CyclesPerSecond: 1000}, nil)
	for reads, want := range map[float64]results.Verdict{8000: results.Reproduced, 1500: results.Differs} {
		if got := writeLimit(r, results.Load{CyclesPerSecond: reads}); got.Verdict != want || !strings.HasPrefix(got.Figure, "2,000 writes/s, from 64 callers") {
			t.Errorf("%v reads/s: %+v", reads, got)
		}
	}
}

func TestBound(t *testing.T) {
	for _, c := range []struct {
		backend string
		used    results.Cores
		cores   int
		want    string
	}{
		{"redis", results.Cores{Client: 1.1, Servers: 0.7, Busiest: 0.7, Idle: 0.2}, 2, "client CPU"},
		{"redis", results.Cores{Client: 3, Servers: 0.98, Busiest: 0.98, Idle: 12}, 16, "server CPU"},
		{"etcd", results.Cores{Client: 0.4, Servers: 1.3, Busiest: 0.5, Idle: 0.2}, 2, "server CPU"},
		{"etcd", results.Cores{Client: 0.1, Servers: 0.3, Busiest: 0.1, Idle: 1.6, Disk: 0.9}, 2, "disk"},
		{"etcd", results.Cores{Client: 0.1, Servers: 0.3, Busiest: 0.1, Idle: 1.6}, 2, "round trips"},
		{"etcd", results.Cores{Client: 0.1, Servers: 0.3, Busiest: 0.1}, 2, ""}, // perhaps a port forwarder
		{"etcd", results.Cores{Client: 0.1, Idle: 1.9}, 2, ""},                  // external servers
		{"etcd", results.Cores{}, 2, ""},
	} {
		if got := bound(c.used, c.backend, c.cores); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

// On shared cores, clients and servers often use about half each.
func TestBottleneckDoesNotFlip(t *testing.T) {
	describe := newComparison(nil, 2).throughput(&results.Result{Backend: "redlock"})
	for share, used := range map[string]results.Cores{"48 %": {Client: 0.83, Servers: 0.89, Idle: 0.1}, "52 %": {Client: 0.75, Servers: 0.7, Idle: 0.51}} {
		if got := describe(results.Load{Cores: used}); !strings.HasSuffix(got, "bound by CPU\nclients use "+share+" of the CPU time") {
			t.Errorf("%+v: %s", used, got)
		}
	}
}

func TestDetailsAreSaidOnce(t *testing.T) {
	r, b := agreeing()
	b.etcd.Plain.Fleet.Value.Cores.Client = 0.6
	row := Compare(r.Results, 2)[1]
	if !strings.HasSuffix(row.How, "\nIn every column: bound by CPU.") {
		t.Errorf("the row says %q", row.How)
	}
	const want = `distlock: 2,250 locks/s ±10 %
plain recipe: 1,000 locks/s ±10 %

distlock: clients use 26 % of the CPU time
plain recipe: clients use 30 % of the CPU time
server: ` + results.OnDisk
	if got := row.Cells[3].Figure; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestTable(t *testing.T) {
	r := resultstest.Full()
	r.Table = Compare(r.Results, r.Setup.Cores)
	if err := r.Err(); err != nil {
		t.Error(err)
	}
	for _, row := range r.Table {
		if len(row.Cells) != len(r.Results) {
			t.Errorf("%s has %d cells", row.Dimension, len(row.Cells))
		}
		for _, c := range row.Cells {
			if c.Verdict == "" || c.Verdict == results.NotMeasured || c.Reason == "" {
				t.Errorf("%s, %s: %+v", row.Dimension, c.Backend, c)
			}
			if c.Claim == "" && c.Verdict != results.NotComparable {
				t.Errorf("%s, %s: %s without a claim", row.Dimension, c.Backend, c.Verdict)
			}
		}
	}
	// Every report must contain the textbook's claims about its three backends.
	for _, want := range []string{"CAP tendency", "performance", "acquire latency", "client crash", "re-entry", "fairness", "complexity", "typical use"} {
		for _, b := range claimed {
			if resultstest.CellOf(t, r.Table, want, b).Claim == "" {
				t.Errorf("%s of %s has no claim", want, b)
			}
		}
	}
}
