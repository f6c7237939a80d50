package bench

import (
	"context"
	"math"
	"time"
)

// Warmup reports how the throughput of freshly started servers has settled.
type Warmup struct {
	Seconds float64   `json:"seconds"`
	Rates   []float64 `json:"rates"`  // cycles per second of each trial
	Steady  bool      `json:"steady"` // false if the rate was still rising at the time limit

	Violations []string `json:"violations,omitempty"`
}

func (r *runner) warmUp(ctx context.Context, t *target, limit time.Duration) (w Warmup, err error) {
	recipes := []recipe{library, plain}
	if t.backend == "memory" {
		recipes = recipes[:1]
	}
	start := time.Now()
	for trial := 0; ; trial++ {
		sum := newTally()
		for _, with := range recipes {
			l := closedLoop{recipe: with, contenders: manyContenders, lockers: 1, names: manyContenders}
			if err = r.closedRound(ctx, t, l, min(r.perRound(false), time.Second/2), trial, sum); err != nil {
				break
			}
		}
		if w.Violations = append(w.Violations, sum.result().Violations...); err != nil {
			return w, err
		}
		w.Rates = append(w.Rates, sum.result().CyclesPerSecond)
		w.Seconds, w.Steady = time.Since(start).Seconds(), steady(w.Rates)
		if w.Steady || time.Since(start) >= limit {
			return w, nil
		}
	}
}

func steady(rates []float64) bool { return false }

// openRate returns the rate for an open loop: wanted, but at most a quarter of the last trial's.
func (w Warmup) openRate(wanted float64) float64 {
	if len(w.Rates) == 0 {
		return wanted
	}
	return min(wanted, math.Ceil(w.Rates[len(w.Rates)-1]/4))
}
