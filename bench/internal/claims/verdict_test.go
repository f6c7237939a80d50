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
}

// withMany returns a Result that contains only a throughput.
func withMany(backend string, cyclesPerSecond float64) *results.Result {
	r := &results.Result{Backend: backend}
	r.Plain.Many.Set(results.Load{CyclesPerSecond: cyclesPerSecond, RequestsPerCycle: 2}, nil)
	r.Many.Set(results.Load{CyclesPerSecond: 1e6 - cyclesPerSecond}, nil) // must not decide
	return r
}

func TestSpeedRanking(t *testing.T) {
	for _, c := range []struct {
		redis, etcd, zookeeper float64
		backend, figure        string
		want                   results.Verdict
	}{
		{9000, 1000, 300, "redis", "first", results.Reproduced},
		{9000, 1000, 300, "etcd", "second", results.Reproduced},
		{9000, 1000, 300, "zookeeper", "third", results.Reproduced},
		{9000, 300, 1000, "etcd", "third", results.Differs},
		{9000, 300, 1000, "zookeeper", "second", results.Differs},
		{9000, 1000, 900, "etcd", "second", results.Borderline}, // within 20 %
		{0, 1000, 900, "etcd", "", results.NotMeasured},
	} {
		rows := Compare([]*results.Result{withMany("redis", c.redis), withMany("etcd", c.etcd), withMany("zookeeper", c.zookeeper)}, 2)
		if got := resultstest.CellOf(t, rows, "speed ranking", c.backend); got.Verdict != c.want || got.Figure != c.figure {
			t.Errorf("%+v: %s, %q", c, got.Verdict, got.Figure)
		}
	}
	rows := Compare([]*results.Result{withMany("redis", 9000), withMany("etcd", 1000), withMany("zookeeper", 300)}, 2)
	if got := resultstest.CellOf(t, rows, "performance", "etcd"); got.Verdict != results.Reproduced {
		t.Errorf("etcd between Redis and ZooKeeper: %s, %s", got.Verdict, got.Reason)
	}
	rows = Compare([]*results.Result{withMany("redis", 9000), withMany("etcd", 100), withMany("zookeeper", 300)}, 2)
	if got := resultstest.CellOf(t, rows, "performance", "etcd"); got.Verdict != results.Differs {
		t.Errorf("etcd slowest: %s, %s", got.Verdict, got.Reason)
	}
}

func TestCrashVerdicts(t *testing.T) {
	const ttl = 3 * time.Second
	for _, c := range []struct {
		backend string
		took    time.Duration
		want    results.Verdict
	}{
		{"redis", 2500 * time.Millisecond, results.Reproduced},
		{"redis", 100 * time.Millisecond, results.Differs},
		{"zookeeper", 3200 * time.Millisecond, results.Differs},
		{"zookeeper", 20 * time.Millisecond, results.Reproduced},
		{"etcd", 3 * time.Second, results.Reproduced},
		{"redlock", 2500 * time.Millisecond, results.NotComparable}, // the textbook does not cover Redlock
	} {
		r := &results.Result{Backend: c.backend}
		r.Crash.Set(results.Crash{TTL: ttl, Samples: []time.Duration{c.took}}, nil)
		if got := resultstest.CellOf(t, Compare([]*results.Result{r}, 2), "client crash", c.backend); got.Verdict != c.want {
			t.Errorf("%s after %v: %s (%s), want %s", c.backend, c.took, got.Verdict, got.Reason, c.want)
		}
	}
}

func TestFairnessVerdicts(t *testing.T) {
	for _, c := range []struct {
		backend   string
		outOfTurn float64
		want      results.Verdict
	}{
		{"redis", 0, results.Differs}, {"redis", 0.9, results.Reproduced},
		{"zookeeper", 0, results.Reproduced}, {"zookeeper", 0.3, results.Differs},
		{"etcd", 0.004, results.Reproduced}, {"etcd", 0.2, results.Differs},
	} {
		r := &results.Result{Backend: c.backend}
		r.Plain.Hot.Set(results.Load{OutOfTurn: c.outOfTurn}, nil)
		r.Hot.Set(results.Load{}, nil)
		if got := resultstest.CellOf(t, Compare([]*results.Result{r}, 2), "fairness", c.backend); got.Verdict != c.want {
			t.Errorf("%s, out of turn %v: %s, want %s", c.backend, c.outOfTurn, got.Verdict, c.want)
		}
	}
}

func TestThroughputIsJudgedByRatio(t *testing.T) {
	for _, c := range []struct {
		redis, zookeeper float64
		want             results.Verdict
	}{{5000, 200, results.Reproduced}, {90_000, 18_000, results.Borderline}, {90_000, 40_000, results.Differs}} {
		rows := Compare([]*results.Result{withMany("redis", c.redis), withMany("zookeeper", c.zookeeper)}, 2)
		for _, b := range []string{"redis", "zookeeper"} {
			if got := resultstest.CellOf(t, rows, "performance", b); got.Verdict != c.want {
				t.Errorf("%+v, %s: %+v", c, b, got)
			}
		}
	}
}

func TestLatencyVerdicts(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		near, far time.Duration // the claim is 10 to 50 ms
		want      results.Verdict
		direction string
	}{
		{6 * ms, 25 * ms, results.Reproduced, ""},
		{3 * ms, 90 * ms, results.Reproduced, ""},
		{1 * ms, 9 * ms, results.Differs, faster},
		{2 * ms, 3 * ms, results.Differs, faster},
		{200 * ms, 300 * ms, results.Differs, slower},
	} {
		r := &results.Result{Backend: "zookeeper"}
		r.Latency.Direct.Set(results.Latency{}, nil)
		r.Plain.Latency.Near.Set(results.Latency{Acquire: results.Quantiles{P50: c.near}}, nil)
		r.Plain.Latency.Far.Set(results.Latency{Acquire: results.Quantiles{P50: c.far}}, nil)
		if got := resultstest.CellOf(t, Compare([]*results.Result{r}, 2), "acquire latency", "zookeeper"); got.Verdict != c.want || got.Direction != c.direction {
			t.Errorf("%+v: %+v", c, got)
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
		{[]float64{85, 160, 10}, "20 % less", results.Differs}, // one bad round does not decide
		{[]float64{60, 120, 60}, "40 % less", results.Reproduced},
		{[]float64{20, 40, 20}, "80 % less", results.Differs},
		{[]float64{150, 300, 150}, "50 % more", results.Differs},
	} {
		if got := priceOfFairness(results.Load{Rates: c.queue}, polls); got.Verdict != c.want || !strings.HasPrefix(got.Figure, c.figure) {
			t.Errorf("%+v: %+v", c, got)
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
		{"etcd", results.Cores{Client: 0.1, Servers: 0.3, Busiest: 0.1}, 2, "other processes"},
		{"etcd", results.Cores{Client: 0.1, Idle: 1.9}, 2, ""}, // external servers
		{"etcd", results.Cores{}, 2, ""},
	} {
		if got := bound(c.used, c.backend, c.cores); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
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
