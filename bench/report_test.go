package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"example.com/distlock/internal/harness/testbed"
)

func writers(r *Report) map[string]func(io.Writer) error {
	return map[string]func(io.Writer) error{"summary": r.WriteSummary, "HTML": r.WriteHTML, "terminal": r.WriteTerminal, "Markdown": r.WriteMarkdown, "JSON": r.WriteJSON}
}

func render(t *testing.T, write func(io.Writer) error) string {
	t.Helper()
	var b bytes.Buffer
	if err := write(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// full returns a Report with a result in every cell.
func full() *Report {
	r := &Report{Setup: describe(time.Now())}
	for i, b := range Default {
		res := &Result{Backend: b, Servers: 3, Version: "v1", Durability: "on disk", Loopback: true, Code: Code{Own: 900 + i, Lua: 100}}
		q := Quantiles{1, 1e6, 2e6, 3e6, 4e6, 5e6}
		for _, l := range closedLoops {
			if rate := 9000 / float64(i+1); l.applies(res) {
				l.outcome(res).set(Load{Contenders: l.contenders, Cycles: 1000, CyclesPerSecond: rate, Rates: []float64{0.9 * rate, rate, 1.1 * rate},
					RequestsPerCycle: 2, Jain: 1, Acquire: q, Handoff: q, Cores: Cores{Client: 0.5, Servers: 1.4, Busiest: 0.6}}, nil)
			}
		}
		latency := Outcome[Latency]{Ran: true, Value: Latency{Rate: 300, Acquire: q, Medians: []time.Duration{1e6, 1e6, 1e6}}}
		res.Latency = Latencies{latency, latency, latency}
		res.Plain.Latency = res.Latency
		res.Warmup.set(Warmup{Seconds: 4, Rates: []float64{9000}, Steady: true}, nil)
		res.Partition.set(Partition{TTL: 3e9, Told: []time.Duration{2e9}, Rival: []time.Duration{21e8}}, nil)
		if b == "redis" {
			res.Failover.set(Failover{TTL: 3e9, Following: []time.Duration{5e8}, Stranded: []time.Duration{25e8}}, nil)
		}
		res.Crash.set(Crash{TTL: 3 * time.Second, Samples: []time.Duration{2e9, 25e8, 3e9}}, nil)
		res.Reentry.set(Reentry{Counted: true, Refused: true}, nil)
		once := []time.Duration{1e9}
		res.Killed.set(Recovery{Renewal: once, Release: once, Handoff: once, Lock: once}, nil)
		res.Silent = res.Killed
		res.Loss.set(Loss{Servers: 3, Minority: 1, Majority: 2, Waited: 3e9}, nil)
		r.Results = append(r.Results, res)
	}
	r.finish(time.Now())
	return r
}

func TestTable(t *testing.T) {
	r := full()
	if err := r.Err(); err != nil {
		t.Error(err)
	}
	for _, row := range r.Table {
		if len(row.Cells) != len(Default) {
			t.Errorf("%s has %d cells", row.Dimension, len(row.Cells))
		}
		for _, c := range row.Cells {
			if c.Verdict == "" || c.Verdict == NotMeasured || c.Reason == "" {
				t.Errorf("%s, %s: %+v", row.Dimension, c.Backend, c)
			}
			if c.Claim == "" && c.Verdict != NotComparable {
				t.Errorf("%s, %s: %s without a claim", row.Dimension, c.Backend, c.Verdict)
			}
		}
	}
	// Every report must contain the textbook's claims about its three backends.
	for _, want := range []string{"CAP tendency", "performance", "acquire latency", "client crash", "re-entry", "fairness", "complexity", "typical use"} {
		for _, b := range claimed {
			if cellOf(t, r.Table, want, b).Claim == "" {
				t.Errorf("%s of %s has no claim", want, b)
			}
		}
	}
}

func TestTerminal(t *testing.T) {
	out := render(t, full().WriteTerminal)
	for line := range strings.Lines(out) {
		if n := utf8.RuneCountInString(strings.TrimRight(line, "\n")); n > 100 {
			t.Errorf("%d columns: %s", n, line)
		}
	}
	_, notes, _ := strings.Cut(out, "\nNotes\n")
	for _, ref := range regexp.MustCompile(`\[\d+\]`).FindAllString(out, -1) {
		if !strings.Contains(notes, ref+" ") {
			t.Errorf("no note %s", ref)
		}
	}
}

func TestMarkdown(t *testing.T) {
	r := full()
	r.Results[0].Hot.set(Load{}, errors.New("a | b\nc"))
	r.Table, r.Failures = nil, nil
	r.finish(time.Now())
	out := render(t, r.WriteMarkdown)
	rows := 0
	for line := range strings.Lines(out) {
		if strings.HasPrefix(line, "|") {
			rows++
			if n := strings.Count(strings.ReplaceAll(line, `\|`, ""), "|"); n != len(Default)+2 {
				t.Errorf("%d bars: %s", n, line)
			}
		}
	}
	if rows != len(r.Table)+2 {
		t.Errorf("%d rows, want %d", rows, len(r.Table)+2)
	}
	if !strings.Contains(out, `a \| b c`) {
		t.Error("the failure is not shown, or breaks the table")
	}
}

func TestJSON(t *testing.T) {
	var back struct {
		Setup   struct{ CPU, Go string }
		Results []struct {
			Backend string
			Alone   struct {
				Cycles  int64
				Acquire struct {
					P50 float64 `json:"p50_us"`
				}
			}
		}
		Table []Row
	}
	if err := json.Unmarshal([]byte(render(t, full().WriteJSON)), &back); err != nil {
		t.Fatal(err)
	}
	if len(back.Results) != 4 || back.Results[0].Alone.Acquire.P50 != 1000 || back.Setup.Go == "" || len(back.Table) == 0 {
		t.Errorf("%+v", back)
	}
}

// A report that is read back must say the same, also about workloads without a result.
func TestJSONRoundTrip(t *testing.T) {
	r := full()
	r.Results[0].Hot = Outcome[Load]{Failure: "no reply"}
	r.Results[1].Local = Outcome[Load]{}
	written := render(t, r.WriteJSON)
	var back Report
	if err := json.Unmarshal([]byte(written), &back); err != nil {
		t.Fatal(err)
	}
	if again := render(t, back.WriteJSON); again != written {
		t.Errorf("got\n%s\nwant\n%s", again, written)
	}
}

func TestFirstLineNamesChapter(t *testing.T) {
	for name, write := range writers(full()) {
		_, text, _ := strings.Cut(render(t, write), map[string]string{"JSON": "{\n", "HTML": "<h1>"}[name])
		if first, _, _ := strings.Cut(text, "\n"); !strings.Contains(first, "Chapter 11: Distributed locks") {
			t.Errorf("%s begins with %q", name, first)
		}
	}
}

func TestSummaryFitsOneScreen(t *testing.T) {
	failed := full()
	for _, res := range failed.Results {
		for _, l := range closedLoops {
			l.outcome(res).set(Load{}, errors.New(strings.Repeat("no\nreply \x1b[2J", 50)))
		}
	}
	failed.finish(time.Now())
	for says, r := range map[string]*Report{"9,000 ±10 %": full(), "Not measured: redis: uncontended lock: no reply": failed} {
		out := render(t, r.WriteSummary)
		if n := strings.Count(out, "\n"); n > 43 || !strings.Contains(out, says) || strings.Contains(out, "\x1b") {
			t.Errorf("%d lines, want at most 43, with %q and without escape sequences:\n%s", n, says, out)
		}
		for line := range strings.Lines(out) {
			if n := utf8.RuneCountInString(line) - 1; n > 100 {
				t.Errorf("%d columns: %s", n, line)
			}
		}
		for _, row := range textbookRows {
			if !strings.Contains(out, "\n"+row.name+": ") {
				t.Errorf("no row %q", row.name)
			}
		}
	}
}

func TestErr(t *testing.T) {
	for _, c := range []struct {
		r    Report
		want error
	}{
		{Report{}, nil},
		{Report{Failures: []string{"x"}}, ErrIncomplete},
		{Report{Failures: []string{"x"}, Interrupted: true}, ErrInterrupted},
		{Report{Violations: []string{"x"}, Interrupted: true}, ErrViolation},
	} {
		if got := c.r.Err(); got != c.want {
			t.Errorf("%+v: %v, want %v", c.r, got, c.want)
		}
	}
}

func TestRunInMemory(t *testing.T) {
	var progress bytes.Buffer
	r, err := Run(t.Context(), Config{Backends: []string{"memory"}, Duration: 150 * time.Millisecond, Warmup: time.Millisecond, Progress: &progress})
	if err != nil || r.Err() != nil {
		t.Fatalf("%v, %v", err, r.Err())
	}
	if c := cellOf(t, r.Table, "re-entry", "memory"); !strings.HasPrefix(c.Figure, "counted") {
		t.Errorf("%+v", c)
	}
	if lines := strings.Split(strings.TrimSpace(progress.String()), "\n"); len(lines) < 5 || !strings.HasPrefix(lines[1], fmt.Sprintf("[ 2/%d] memory: warm up", len(lines))) {
		t.Errorf("progress:\n%s", progress.String())
	}
}

func TestRunInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(100*time.Millisecond, cancel)
	start := time.Now()
	r, err := Run(ctx, Config{Backends: []string{"memory"}, Duration: 10 * time.Second})
	if err != nil || !errors.Is(r.Err(), ErrInterrupted) || time.Since(start) > 5*time.Second {
		t.Fatalf("%v, %v after %v", err, r.Err(), time.Since(start))
	}
	if c := cellOf(t, r.Table, "acquire latency", "memory"); c.Verdict != NotMeasured {
		t.Errorf("%+v", c)
	}
}

func TestRunRejectsInvalidConfig(t *testing.T) {
	for _, cfg := range []Config{
		{Backends: []string{"abacus"}}, {Workloads: []string{"sleep"}}, {Duration: -time.Second}, {Warmup: -time.Second},
	} {
		if _, err := Run(t.Context(), cfg); err == nil {
			t.Errorf("%+v: no error", cfg)
		}
	}
}

// onServers runs fn once for each backend, on its servers.
func onServers(t *testing.T, fn func(t *testing.T, s *target)) {
	for _, b := range Default {
		t.Run(b, func(t *testing.T) { fn(t, serve(t, b)) })
	}
}

// serve starts the servers of a backend, with the same durability as Run.
func serve(t testing.TB, backend string, opts ...testbed.Option) *target {
	t.Helper()
	var list []*testbed.Server
	switch backend {
	case "redis":
		list = testbed.RedisNodes(t, 1, opts...)
	case "redlock":
		list = testbed.RedisNodes(t, 5, opts...)
	case "zookeeper":
		list = testbed.ZooKeeper(t, 3, append(slices.Clone(opts), testbed.Durable())...).Servers()
	case "etcd":
		list = testbed.Etcd(t, 3, append(slices.Clone(opts), testbed.Durable())...).Servers()
	}
	s, err := targetOf(backend, list)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestCrash(t *testing.T) {
	hold, err := holderCommand()
	if err != nil {
		t.Fatal(err)
	}
	onServers(t, func(t *testing.T, s *target) {
		t.Parallel()
		const ttl = 2 * time.Second
		got, err := crashes(t.Context(), s, hold, ttl, 1)
		if err != nil || len(got.Violations) > 0 {
			t.Fatalf("%v, %v", err, got.Violations)
		}
		// A broken connection must not release the lock at once, and the lock must not last
		// long after its TTL. The limits are wide, for late renewals and slow machines.
		if d := got.median(); d < ttl/10 || d > 5*ttl {
			t.Errorf("the waiter got the lock after %v", d)
		}
	})
}

func TestRequestsAreCounted(t *testing.T) {
	onServers(t, func(t *testing.T, s *target) {
		t.Parallel()
		c, err := s.dial(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		l := load{
			contenders: 1, lockers: waiting(c), names: []string{testbed.Name(t)},
			warmup: 50 * time.Millisecond, duration: 2 * time.Second, opTimeout: 20 * time.Second, requests: s.requests,
		}
		got, err := l.run(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		least := map[string]float64{"redis": 1.9, "redlock": 5.9, "zookeeper": 1.9, "etcd": 1.9}[s.backend]
		least -= 1 / float64(got.Cycles)                               // the first cycle may have called Lock before the measurement
		if got.RequestsPerCycle < least || got.RequestsPerCycle > 50 { // the limit is high: with few cycles, heartbeats add much to the average
			t.Errorf("%.2f requests per cycle", got.RequestsPerCycle)
		}
		if v, err := s.version(t.Context()); err != nil || !strings.ContainsAny(v, "0123456789") {
			t.Errorf("version %q, %v", v, err)
		}
	})
}

// Redlock on five nodes grants locks after the loss of two nodes, but not of three.
func TestLoss(t *testing.T) {
	t.Parallel()
	s := serve(t, "redlock", testbed.Own())
	got, err := loss(t.Context(), s, 10*time.Second)
	if err != nil || len(got.Violations) > 0 {
		t.Fatalf("%v, %v", err, got.Violations)
	}
	if got.Minority != 2 || got.Majority != 3 || got.Granted || got.Error == "" || got.Waited < refusalWait {
		t.Errorf("%+v", got)
	}
	res := &Result{Backend: "redlock"}
	res.Loss.set(got, err)
	if c := cellOf(t, compare([]*Result{res}, 2), "loss of the majority", "redlock"); !strings.HasPrefix(c.Figure, "3 of 5 killed: no lock in ") {
		t.Errorf("%+v", c)
	}
}

// If a Redlock node is killed or paused, no client loses its lock. A single Redis loses all
// locks when it restarts.
func TestRecovery(t *testing.T) {
	const ttl = 30 * time.Second // a busy machine must not lose locks
	check := func(t *testing.T, s *target, pause bool, lost int) {
		t.Helper()
		got, err := recovery(t.Context(), s, ttl, pause)
		if err != nil || len(got.Violations) > 0 {
			t.Fatalf("%v, %v", err, got.Violations)
		}
		for _, times := range [][]time.Duration{got.Renewal, got.Release, got.Handoff, got.Lock} {
			if len(times) != recoveryClients || times[0] <= 0 {
				t.Errorf("%+v", got)
			}
		}
		if got.Lost != lost {
			t.Errorf("%d locks lost, want %d", got.Lost, lost)
		}
		if err := s.reachable(t.Context()); err != nil {
			t.Errorf("after the recovery: %v", err)
		}
	}
	t.Run("redlock", func(t *testing.T) {
		t.Parallel()
		s := serve(t, "redlock", testbed.Own())
		check(t, s, false, 0)
		check(t, s, true, 0)
	})
	t.Run("redis", func(t *testing.T) {
		t.Parallel()
		s := serve(t, "redis", testbed.Own(), testbed.RedisArgs("--appendonly", "no"))
		check(t, s, false, recoveryClients)
		if _, err := recovery(t.Context(), s, ttl, true); !errors.Is(err, errOnlyServer) {
			t.Errorf("pausing the only server: %v, want errOnlyServer", err)
		}
	})
}

func TestWrap(t *testing.T) {
	for _, c := range []struct {
		s     string
		width int
		parts bool
		want  []string
	}{
		{"p50 36 µs, p90 68 µs, p99 121 µs", 25, true, []string{"p50 36 µs, p90 68 µs,", "p99 121 µs"}},
		{"p50 1.59 ms, p90 2.31 ms, p99 5.17 ms", 23, true, []string{"p50 1.59 ms,", "p90 2.31 ms,", "p99 5.17 ms"}},
		{"one, two three", 9, false, []string{"one, two", "three"}},
		{"one, two three", 9, true, []string{"one,", "two three"}},
		{"one, two three", 8, true, []string{"one, two", "three"}}, // the part is too long for any line
		{"takes 249 µs", 10, false, []string{"takes", "249 µs"}},
		{"abcdefgh", 3, true, []string{"abc", "def", "gh"}},
		{"", 3, true, nil},
	} {
		if got := wrap(c.s, c.width, c.parts); !slices.Equal(got, c.want) {
			t.Errorf("%q in %d columns: %q, want %q", c.s, c.width, got, c.want)
		}
	}
}
