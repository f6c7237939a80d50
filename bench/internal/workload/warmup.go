package workload

import (
	"context"
	"math"
	"slices"
	"time"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
)

// WarmUp warms up the servers of t as Run does.
func WarmUp(ctx context.Context, t *target.Target, cfg Config) (results.Warmup, error) {
	return (&runner{cfg: cfg, callLimit: defaultCallLimit}).warmUp(ctx, t, cfg.Warmup)
}

// warmUp repeats short trials of the library and the plain recipe until their rate is steady, or the
// limit is over. A JVM needs most of a minute to compile ZooKeeper, and triples its rate meanwhile.
func (r *runner) warmUp(ctx context.Context, t *target.Target, limit time.Duration) (w results.Warmup, err error) {
	tried := []results.Recipe{results.WithLibrary, results.WithPlain}
	if !results.HasPlain(t.Backend) {
		tried = tried[:1]
	}
	each := min(r.perRound(results.Half), time.Second/2)
	if results.OnRedis(t.Backend) { // a trial has thousands of cycles anyway
		each /= 2
	}
	share := 0.9
	if t.Backend == "zookeeper" { // its rate rises slowly, and for long
		share = 0.95
	}
	start := time.Now()
	for trial := 0; ; trial++ {
		sum := newTally()
		for _, with := range tried {
			l := results.ClosedLoop{Recipe: with, Contenders: results.ManyContenders, Lockers: 1, Names: results.ManyContenders}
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
func openRate(w results.Warmup, wanted float64) float64 {
	if len(w.Rates) == 0 {
		return wanted
	}
	return min(wanted, math.Ceil(w.Rates[len(w.Rates)-1]/4))
}
