package bench

import (
	"strings"
	"testing"
	"time"
)

func TestJudge(t *testing.T) {
	for _, c := range []struct {
		claim span
		v     float64
		want  Verdict
		how   string
	}{
		{span{1, 3}, 2, Reproduced, "within the claimed range"},
		{span{1, 3}, 0.75, Reproduced, "lower than claimed by a factor of 1.3"}, // within a factor of two
		{span{1, 3}, 0.59, Borderline, "lower than claimed by a factor of 1.7"},
		{span{1, 3}, 0.45, Borderline, "lower than claimed by a factor of 2.2"},
		{span{1, 3}, 0.39, Differs, "lower than claimed by a factor of 2.6"},
		{span{1, 3}, 0.03, Differs, "lower than claimed by a factor of 33"},
		{span{1, 3}, 4.7, Reproduced, "higher than claimed by a factor of 1.6"},
		{span{1, 3}, 5, Borderline, "higher than claimed by a factor of 1.7"},
		{span{1, 3}, 7.1, Borderline, "higher than claimed by a factor of 2.4"},
		{span{1, 3}, 7.3, Differs, "higher than claimed by a factor of 2.4"},
		{span{100_000, infinity}, 1e9, Reproduced, "within the claimed range"},
		{span{100_000, infinity}, 70_000, Reproduced, "lower than claimed by a factor of 1.4"},
		{span{100_000, infinity}, 52_000, Borderline, "lower than claimed by a factor of 1.9"},
		{span{100_000, infinity}, 30_000, Differs, "lower than claimed by a factor of 3.3"},
		{span{10_000, 10_000}, 15_000, Reproduced, "higher than claimed by a factor of 1.5"},
	} {
		if got, how := c.claim.judge(c.v); got != c.want || how != c.how {
			t.Errorf("%v judged by %v: %s, %s; want %s, %s", c.v, c.claim, got, how, c.want, c.how)
		}
	}
}

// withMany returns a Result that contains only a throughput.
func withMany(backend string, cyclesPerSecond float64) *Result {
	r := &Result{Backend: backend}
	r.Plain.Many.set(Load{CyclesPerSecond: cyclesPerSecond, RequestsPerCycle: 2}, nil)
	r.Many.set(Load{CyclesPerSecond: 1e6 - cyclesPerSecond}, nil) // must not decide
	return r
}

func cellOf(t *testing.T, rows []Row, dimension, backend string) Cell {
	t.Helper()
	for _, r := range rows {
		if r.Dimension != dimension {
			continue
		}
		for _, c := range r.Cells {
			if c.Backend == backend {
				return c
			}
		}
	}
	t.Fatalf("no cell %q of %s", dimension, backend)
	return Cell{}
}

func TestSpeedRanking(t *testing.T) {
	for _, c := range []struct {
		redis, etcd, zookeeper float64
		backend, figure        string
		want                   Verdict
	}{
		{9000, 1000, 300, "redis", "first", Reproduced},
		{9000, 1000, 300, "etcd", "second", Reproduced},
		{9000, 1000, 300, "zookeeper", "third", Reproduced},
		{9000, 300, 1000, "etcd", "third", Differs},
		{9000, 300, 1000, "zookeeper", "second", Differs},
		{9000, 1000, 900, "etcd", "second", Borderline}, // within 20 %
		{0, 1000, 900, "etcd", "", NotMeasured},
	} {
		rows := compare([]*Result{withMany("redis", c.redis), withMany("etcd", c.etcd), withMany("zookeeper", c.zookeeper)}, 2)
		if got := cellOf(t, rows, "speed ranking", c.backend); got.Verdict != c.want || got.Figure != c.figure {
			t.Errorf("%+v: %s, %q", c, got.Verdict, got.Figure)
		}
	}
	rows := compare([]*Result{withMany("redis", 9000), withMany("etcd", 1000), withMany("zookeeper", 300)}, 2)
	if got := cellOf(t, rows, "performance", "etcd"); got.Verdict != Reproduced {
		t.Errorf("etcd between Redis and ZooKeeper: %s, %s", got.Verdict, got.Reason)
	}
	rows = compare([]*Result{withMany("redis", 9000), withMany("etcd", 100), withMany("zookeeper", 300)}, 2)
	if got := cellOf(t, rows, "performance", "etcd"); got.Verdict != Differs {
		t.Errorf("etcd slowest: %s, %s", got.Verdict, got.Reason)
	}
}

func TestCrashVerdicts(t *testing.T) {
	const ttl = 3 * time.Second
	for _, c := range []struct {
		backend string
		took    time.Duration
		want    Verdict
	}{
		{"redis", 2500 * time.Millisecond, Reproduced},
		{"redis", 100 * time.Millisecond, Differs},
		{"zookeeper", 3200 * time.Millisecond, Differs},
		{"zookeeper", 20 * time.Millisecond, Reproduced},
		{"etcd", 3 * time.Second, Reproduced},
		{"redlock", 2500 * time.Millisecond, NotComparable}, // the textbook does not cover Redlock
	} {
		r := &Result{Backend: c.backend}
		r.Crash.set(Crash{TTL: ttl, Samples: []time.Duration{c.took}}, nil)
		if got := cellOf(t, compare([]*Result{r}, 2), "client crash", c.backend); got.Verdict != c.want {
			t.Errorf("%s after %v: %s (%s), want %s", c.backend, c.took, got.Verdict, got.Reason, c.want)
		}
	}
}

func TestFairnessVerdicts(t *testing.T) {
	for _, c := range []struct {
		backend   string
		outOfTurn float64
		want      Verdict
	}{
		{"redis", 0, Differs}, {"redis", 0.9, Reproduced},
		{"zookeeper", 0, Reproduced}, {"zookeeper", 0.3, Differs},
		{"etcd", 0.004, Reproduced}, {"etcd", 0.2, Differs},
	} {
		r := &Result{Backend: c.backend}
		r.Plain.Hot.set(Load{OutOfTurn: c.outOfTurn}, nil)
		r.Hot.set(Load{}, nil)
		if got := cellOf(t, compare([]*Result{r}, 2), "fairness", c.backend); got.Verdict != c.want {
			t.Errorf("%s, out of turn %v: %s, want %s", c.backend, c.outOfTurn, got.Verdict, c.want)
		}
	}
}

func TestFormats(t *testing.T) {
	for d, want := range map[time.Duration]string{
		1500 * time.Nanosecond:   "1.5 µs",
		34 * time.Microsecond:    "34 µs",
		1234 * time.Microsecond:  "1.23 ms",
		45600 * time.Microsecond: "45.6 ms",
		345 * time.Millisecond:   "345 ms",
		2345 * time.Millisecond:  "2.35 s",
	} {
		if got := dur(d); got != want {
			t.Errorf("%d ns: %q, want %q", d, got, want)
		}
	}
	for v, want := range map[float64]string{0.5: "0.5", 57.83: "57.8", 304.4: "304", 1234: "1,230", 99960: "100,000", 1234567: "1,230,000"} {
		if got := count(v); got != want {
			t.Errorf("%v: %q, want %q", v, got, want)
		}
	}
}

func TestThroughputIsJudgedByRatio(t *testing.T) {
	for _, c := range []struct {
		redis, zookeeper float64
		want             Verdict
	}{{5000, 200, Reproduced}, {90_000, 18_000, Borderline}, {90_000, 40_000, Differs}} {
		rows := compare([]*Result{withMany("redis", c.redis), withMany("zookeeper", c.zookeeper)}, 2)
		for _, b := range []string{"redis", "zookeeper"} {
			if got := cellOf(t, rows, "performance", b); got.Verdict != c.want {
				t.Errorf("%+v, %s: %+v", c, b, got)
			}
		}
	}
}

func TestLatencyVerdicts(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		near, far time.Duration // the claim is 10 to 50 ms
		want      Verdict
		direction string
	}{
		{6 * ms, 25 * ms, Reproduced, ""},
		{3 * ms, 90 * ms, Reproduced, ""},
		{1 * ms, 9 * ms, Differs, faster},
		{2 * ms, 3 * ms, Differs, faster},
		{200 * ms, 300 * ms, Differs, slower},
	} {
		r := &Result{Backend: "zookeeper"}
		r.Latency.Direct.set(Latency{}, nil)
		r.Plain.Latency.Near.set(Latency{Acquire: Quantiles{P50: c.near}}, nil)
		r.Plain.Latency.Far.set(Latency{Acquire: Quantiles{P50: c.far}}, nil)
		if got := cellOf(t, compare([]*Result{r}, 2), "acquire latency", "zookeeper"); got.Verdict != c.want || got.Direction != c.direction {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

func TestPriceOfFairness(t *testing.T) {
	polls := Load{Rates: []float64{100, 200, 100}}
	for _, c := range []struct {
		queue  []float64
		figure string
		want   Verdict
	}{
		{[]float64{85, 160, 10}, "20 % less", Differs}, // one bad round does not decide
		{[]float64{60, 120, 60}, "40 % less", Reproduced},
		{[]float64{20, 40, 20}, "80 % less", Differs},
		{[]float64{150, 300, 150}, "50 % more", Differs},
	} {
		if got := priceOfFairness(Load{Rates: c.queue}, polls); got.Verdict != c.want || !strings.HasPrefix(got.Figure, c.figure) {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

func TestWriteLimit(t *testing.T) {
	r := &Result{Backend: "zookeeper"}
	r.Plain.Alone.set(Load{Contenders: 1, CyclesPerSecond: 300}, nil)
	r.Plain.Few.set(Load{Contenders: 8, CyclesPerSecond: 700}, nil)
	r.Plain.Many.set(Load{Contenders: 64, CyclesPerSecond: 900}, nil)
	r.Plain.Most.set(Load{Contenders: 256, CyclesPerSecond: 1000}, nil)
	for reads, want := range map[float64]Verdict{8000: Reproduced, 1500: Differs} {
		if got := writeLimit(r, Load{CyclesPerSecond: reads}); got.Verdict != want || !strings.HasPrefix(got.Figure, "2,000 writes/s, from 64 callers") {
			t.Errorf("%v reads/s: %+v", reads, got)
		}
	}
}

func TestBound(t *testing.T) {
	for _, c := range []struct {
		backend string
		used    Cores
		cores   int
		want    string
	}{
		{"redis", Cores{Client: 1.1, Servers: 0.7, Busiest: 0.7, Idle: 0.2}, 2, "client CPU"},
		{"redis", Cores{Client: 3, Servers: 0.98, Busiest: 0.98, Idle: 12}, 16, "server CPU"},
		{"etcd", Cores{Client: 0.4, Servers: 1.3, Busiest: 0.5, Idle: 0.2}, 2, "server CPU"},
		{"etcd", Cores{Client: 0.1, Servers: 0.3, Busiest: 0.1, Idle: 1.6, Disk: 0.9}, 2, "disk"},
		{"etcd", Cores{Client: 0.1, Servers: 0.3, Busiest: 0.1, Idle: 1.6}, 2, "round trips"},
		{"etcd", Cores{Client: 0.1, Servers: 0.3, Busiest: 0.1}, 2, "other processes"},
		{"etcd", Cores{Client: 0.1, Idle: 1.9}, 2, ""}, // external servers
		{"etcd", Cores{}, 2, ""},
	} {
		if got := c.used.bound(c.backend, c.cores); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestSteady(t *testing.T) {
	// A ZooKeeper ensemble that has just started. Its rate ended up at about 2,050.
	jvm := []float64{
		671, 708, 1214, 1531, 1620, 1456, 1653, 1753, 1795, 1776, 1888, 2025, 1819, 1618, 2199, 1789, 1685, 1871,
		1810, 1868, 2108, 1883, 2288, 2068, 2217, 1994, 2091, 1851, 1952, 2200, 2048, 1968, 1976, 2027, 1992, 2161,
	}
	for n := range 21 {
		if steady(jvm[:n], 0.95) {
			t.Errorf("steady after %d trials", n)
		}
	}
	if !steady(jvm, 0.95) || !steady([]float64{245, 252, 212, 226, 247, 246}, 0.95) {
		t.Error("a level rate is not steady")
	}
	r := full()
	r.Results[2].Warmup.Value.Steady = false
	for name, write := range writers(r) {
		if out := render(t, write); name != "JSON" && !strings.Contains(out, "ZooKeeper was not steady") {
			t.Errorf("%s does not say so:\n%s", name, out)
		}
	}
}
