package workload

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
)

func TestRest(t *testing.T) {
	for name, c := range map[string]struct {
		from, to  time.Duration // all cores are busy in between
		disturbed bool
	}{
		"idle machine":                 {},
		"server finishes after a load": {30 * time.Second, 32500 * time.Millisecond, false},
		"build during the run":         {30 * time.Second, 38 * time.Second, true},
		"busy throughout":              {0, time.Hour, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, _ := quick(t, target.InMemory())
				start, resting := time.Now(), time.Duration(0)
				r.busyCores = func() float64 {
					time.Sleep(100 * time.Millisecond)
					resting += 100 * time.Millisecond
					if now := time.Since(start); now > c.from && now <= c.to {
						return float64(runtime.NumCPU())
					}
					return 0.5
				}
				for range 60 {
					r.rest(t.Context())
					time.Sleep(time.Second) // a load
				}
				if got := r.report.Setup.Disturbed; (got != "") != c.disturbed || resting > 5*time.Second {
					t.Errorf("after rests of %v, the report says %q", resting, got)
				}
			})
		})
	}
}

// A round lasts too long to look at the machine only before it.
func TestRoundsNoticeOtherPrograms(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(*runner, *subject){
		"closed loop": func(r *runner, s *subject) { r.round(t.Context(), s, 0) },
		"open loop": func(r *runner, s *subject) {
			r.openRounds(t.Context(), s, s.Target, openLoop{rate: 100}, 0, func(l *results.Latencies) *results.Outcome[results.Latency] { return &l.Direct })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, s := quick(t, target.InMemory(), "local")
			looked := false
			r.busyCores = func() float64 { looked = true; return 0 }
			if run(r, s); !looked {
				t.Error("the benchmark did not look at the machine")
			}
		})
	}
}
