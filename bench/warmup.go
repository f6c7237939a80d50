package bench

import (
	"context"
	"math"
	"slices"
	"time"
)

// Warmup reports how the throughput of freshly started servers has settled.
type Warmup struct {
	Seconds float64   `json:"seconds"`
	Rates   []float64 `json:"rates"`  // cycles per second of each trial
	Steady  bool      `json:"steady"` // false if the rate was still rising at the time limit

	Violations []string `json:"violations,omitempty"`
}

// warmUp repeats short trials of the library and the plain recipe until their rate is steady, or the
// limit is over. A JVM needs most of a minute to compile ZooKeeper, and triples its rate meanwhile.
func (r *runner) warmUp(ctx context.Context, t *target, limit time.Duration) (w Warmup, err error) {
	recipes := []recipe{library, plain}
	if t.backend == "memory" {
		recipes = recipes[:1]
	}
	each := min(r.perRound(false), time.Second/2)
	if onRedis(t.backend) { // a trial has thousands of cycles anyway
		each /= 2
	}
	share := 0.9
	if t.backend == "zookeeper" { // its rate rises slowly, and for long
		share = 0.95
	}
	start := time.Now()
	for trial := 0; ; trial++ {
		sum := newTally()
		for _, with := range recipes {
			l := closedLoop{recipe: with, contenders: manyContenders, lockers: 1, names: manyContenders}
			if err = r.closedRound(ctx, t, l, each, trial, sum); err != nil {
				break
			}
		}
		if w.Violations = append(w.Violations, sum.result().Violations...); err != nil {
			return w, err
		}
		w.Rates = append(w.Rates, sum.result().CyclesPerSecond)
		w.Seconds, w.Steady = time.Since(start).Seconds(), steady(w.Rates, share)
		if w.Steady || time.Since(start) >= limit {
			return w, nil
		}
	}
}

// steady reports whether the rate has stopped rising: a trial in the first third has reached this share of
// the mean of the last third. So the slower the rise, the longer the rate must have been level.
func steady(rates []float64, share float64) bool {
	third := len(rates) / 3
	if third < 2 {
		return false
	}
	var sum float64
	for _, rate := range rates[len(rates)-third:] {
		sum += rate
	}
	return slices.Max(rates[:third]) >= share*sum/float64(third)
}

// openRate returns the rate for an open loop: wanted, but at most a quarter of the last trial's.
func (w Warmup) openRate(wanted float64) float64 {
	if len(w.Rates) == 0 {
		return wanted
	}
	return min(wanted, math.Ceil(w.Rates[len(w.Rates)-1]/4))
}
