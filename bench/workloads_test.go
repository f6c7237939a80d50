package bench

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
)

// quick returns a runner with short rounds, and its subject.
func quick(t *testing.T, on *target, workloads ...string) (*runner, *subject) {
	r := &runner{
		cfg:      Config{Workloads: workloads, Duration: 150 * time.Millisecond, Warmup: time.Millisecond, TTL: 10 * time.Second, callLimit: 20 * time.Second},
		progress: newProgress(nil, nil),
	}
	t.Cleanup(r.progress.stop)
	s := newSubject(on.backend)
	s.target = on
	return r, s
}

// The plain recipes must exclude each other, or their figures mean nothing.
func TestPlainRecipes(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, on *target) {
		t.Parallel()
		r, _ := quick(t, on)
		locks, closeAll, err := r.open(t.Context(), on, plain, 3, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer closeAll()
		got, err := load{
			contenders: 3, lockers: locks, names: numbered("exclusion", 1), duration: 300 * time.Millisecond, opTimeout: 20 * time.Second,
			whileHeld: func() { time.Sleep(2 * pollInterval) }, // long enough for a rival to try
		}.run(t.Context())
		if err != nil || len(got.Violations) > 0 || got.Cycles == 0 {
			t.Errorf("%d cycles, %v, %v", got.Cycles, got.Violations, err)
		}
	})
}

// A closed loop would have one slow call. In an open loop, each call that was due during the stall is slow.
func TestOpenLoopCountsStall(t *testing.T) {
	t.Parallel()
	const stall = 300 * time.Millisecond
	var calls atomic.Int64
	var server sync.Mutex
	o := openLoop{rate: 1000, duration: stall, opTimeout: 20 * time.Second, lockers: []lockFunc{func(context.Context, string) (hold, error) {
		server.Lock()
		defer server.Unlock()
		if calls.Add(1) == openNames+1 { // the first one that is timed
			time.Sleep(stall)
		}
		return &plainHold{func() error { return nil }}, nil
	}}}
	times, err := o.round(t.Context())
	if err != nil || len(times) != 300 {
		t.Fatalf("%d calls, %v", len(times), err)
	}
	for i, call := range times {
		if due := time.Duration(i) * time.Millisecond; call.returned < stall-due {
			t.Errorf("the call that was due %v into a stall of %v took %v", due, stall, call.returned)
		}
	}
}

// The added time is a lower limit, so a slow machine cannot fail this test.
func TestDistance(t *testing.T) {
	t.Parallel()
	r, s := quick(t, serve(t, "redis"))
	r.distance(t.Context(), s)
	for _, d := range distances {
		for _, l := range []*Latencies{&s.res.Latency, &s.res.Plain.Latency} {
			if got := d.outcome(l); !got.Ran || got.Value.Acquire.P50 < d.added || len(got.Value.Medians) != rounds {
				t.Errorf("with %v added: %+v", d.added, got)
			}
		}
	}
}

func TestPartition(t *testing.T) {
	t.Parallel()
	const ttl = 4 * time.Second
	got, err := partitions(t.Context(), serve(t, "redlock"), ttl, 2)
	if err != nil || len(got.Violations) > 0 {
		t.Fatalf("%v, %v", err, got.Violations)
	}
	if slices.Min(got.Told) <= 0 || slices.Min(got.Rival) < ttl/10 {
		t.Errorf("a lock ended without the cut: %+v", got)
	}
}

func TestFailover(t *testing.T) {
	t.Parallel()
	primary, replica := testbed.RedisPair(t, testbed.Own())
	got, err := failover(t.Context(), primary, replica, 4*time.Second, 2)
	if err != nil || len(got.Violations) > 0 || len(got.Following) != 2 || len(got.Stranded) != 2 {
		t.Fatalf("%+v, %v", got, err)
	}
	if slices.Max(got.Stranded) <= got.TTL/3 || slices.Min(got.Following) >= slices.Max(got.Stranded) {
		t.Errorf("want a double hold beyond the next renewal, and a shorter one for a holder that follows: %+v", got)
	}
}

// A server that fails between two rounds must cost the backend all figures that lack a round, even if
// no call fails, as with Redlock. The rest of the run must skip the backend.
func TestServerFailsDuringRun(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		backend, says string
		fail          func(*testbed.Server, testing.TB)
	}{
		"only server killed": {"redis", "server 1 of 1", (*testbed.Server).Kill},
		"node killed":        {"redlock", "server 5 of 5", (*testbed.Server).Kill},
		"node paused":        {"redlock", "server 5 of 5", (*testbed.Server).Pause},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, s := quick(t, serve(t, c.backend, testbed.Own()), "hot", "local")
			r.round(t.Context(), s, 0)
			if !s.res.Hot.Ran || !s.res.Local.Ran {
				t.Fatalf("before the failure: %q", s.res.failures())
			}
			r.cfg.callLimit = time.Second
			c.fail(s.servers[len(s.servers)-1], t)
			r.round(t.Context(), s, 1)
			r.round(t.Context(), s, 2)
			s.dropUnfinished()

			report := &Report{Results: []*Result{s.res}}
			report.finish(time.Now())
			for _, row := range []string{"contended lock", "contended lock, one client"} {
				if cell := cellOf(t, report.Table, row, c.backend); cell.Verdict != NotMeasured || cell.Figure != "" || !strings.Contains(cell.Reason, c.says) {
					t.Errorf("%s: %+v", row, cell)
				}
			}
			if out := render(t, report.WriteSummary); report.Err() != ErrIncomplete || !strings.Contains(out, c.says) {
				t.Errorf("%v\n%s", report.Err(), out)
			}
		})
	}
}

// The loads that had their last round before a failure must not pass for the backend's highest rate.
func TestNoPeakWithoutAllLoads(t *testing.T) {
	s := newSubject("etcd")
	s.res.Failure = "the servers do not respond"
	for out, finished := range map[*Outcome[Load]]int{&s.res.Plain.Few: rounds, &s.res.Plain.Many: rounds - 1} {
		out.set(Load{CyclesPerSecond: 600, Rates: make([]float64, finished)}, nil)
		s.tallies[out] = newTally()
	}
	s.dropUnfinished()
	if got := peak(s.res.Plain.byCallers()); got.Ran || !s.res.Plain.Few.Ran {
		t.Errorf("peak: %+v; finished load: %+v", got, s.res.Plain.Few)
	}
}
