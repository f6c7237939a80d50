package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"example.com/distlock/bench/internal/results"
)

// A job is one step of a run.
type job struct {
	step
	run func(ctx context.Context)
}

// expected says how long some jobs take on a small machine. Only the progress uses it.
var expected = map[string]struct{ start, warmup, recovery time.Duration }{
	"redis":     {2 * time.Second, 4 * time.Second, time.Second},
	"redlock":   {2 * time.Second, 4 * time.Second, time.Second},
	"zookeeper": {6 * time.Second, 40 * time.Second, 13 * time.Second},
	"etcd":      {4 * time.Second, 7 * time.Second, 5 * time.Second},
}

func (s *subject) warmupTime() time.Duration {
	if results.Registered(s.res.Backend) {
		return 7 * time.Second
	}
	return expected[s.res.Backend].warmup
}

// plan adds a Result for each backend to the report, and returns the jobs that fill them.
func (r *runner) plan() (jobs []job) {
	for _, s := range r.subjects {
		r.report.Results = append(r.report.Results, s.res)
	}
	// inTurn adds a job for each backend: they share the CPU cores.
	inTurn := func(what string, takes func(*subject) time.Duration, run func(context.Context, *subject)) {
		for _, s := range r.subjects {
			jobs = append(jobs, job{step{s.res.Label() + ": " + what, takes(s)}, func(ctx context.Context) { r.withinQuota(ctx, s, run) }})
		}
	}
	// together adds one job for all backends, for workloads that mostly wait.
	together := func(what string, takes time.Duration, run func(context.Context, *subject)) {
		jobs = append(jobs, job{step{"all: " + what, takes}, func(ctx context.Context) {
			var wg sync.WaitGroup
			for _, s := range r.subjects {
				if s.res.Backend != "memory" { // it has no servers, and its locks vanish with the process
					wg.Go(func() { r.withinQuota(ctx, s, run) })
				}
			}
			wg.Wait()
		}})
	}
	cfg := r.cfg
	waves := (cfg.Crashes + holdersAtOnce - 1) / holdersAtOnce
	longestTTL := cfg.CrashTTL
	for _, s := range r.subjects {
		if s.Target != nil {
			longestTTL = max(longestTTL, s.Limit(cfg.CrashTTL))
		}
	}

	if len(cfg.Servers) > 0 {
		inTurn("prepare", func(s *subject) time.Duration { return 0 }, r.prepare)
	} else {
		inTurn("start servers", func(s *subject) time.Duration { return expected[s.res.Backend].start }, r.prepare)
	}
	pauseTime, pauses := r.pauseTime()
	if pauses { // now, so that the warm-up overlaps them
		jobs = append(jobs, job{step{"let Redis servers lose their locks", 3*time.Second + r.strikeTime()}, r.startPauses})
	}
	pausesBegan := len(jobs)
	if slices.ContainsFunc(results.ClosedLoops, func(l results.ClosedLoop) bool { return cfg.runs(l.Workload) }) {
		inTurn("warm up until the rate is steady", func(s *subject) time.Duration { return min(cfg.Warmup, s.warmupTime()) },
			func(ctx context.Context, s *subject) {
				measure(ctx, r, s, &s.res.Warmup, func() (results.Warmup, error) { return r.warmUp(ctx, s.Target, cfg.Warmup) })
			})
		for round := range results.Rounds {
			inTurn(fmt.Sprintf("throughput and latency, round %d of %d", round+1, results.Rounds), r.roundTime,
				func(ctx context.Context, s *subject) { r.round(ctx, s, round) })
		}
	}
	if cfg.runs("distance") {
		inTurn("latency at a distance", r.distanceTime, r.distance)
	}
	if cfg.runs("reentry") {
		inTurn("re-entry", func(*subject) time.Duration { return 0 }, func(ctx context.Context, s *subject) {
			measure(ctx, r, s, &s.res.Reentry, func() (results.Reentry, error) { return reentry(ctx, s.Target) })
		})
	}
	if cfg.runs("crash") {
		together("kill processes that hold a lock", time.Duration(waves)*(2*longestTTL+time.Second), func(ctx context.Context, s *subject) {
			measure(ctx, r, s, &s.res.Crash, func() (results.Crash, error) { return crashes(ctx, s.Target, cfg.Hold, cfg.CrashTTL, cfg.Crashes) })
		})
	}
	if cfg.runs("partition") {
		together("cut holders off", time.Duration(waves)*2*longestTTL, func(ctx context.Context, s *subject) {
			measure(ctx, r, s, &s.res.Partition, func() (results.Partition, error) { return partitions(ctx, s.Target, cfg.CrashTTL, cfg.Crashes) })
		})
	}
	if cfg.runs("recovery") { // after the loads, because a restarted server is cold
		inTurn("kill a server, then pause one", func(s *subject) time.Duration { return 2 * expected[s.res.Backend].recovery },
			func(ctx context.Context, s *subject) {
				if s.res.Backend != "redis" { // see killPause
					measure(ctx, r, s, &s.res.Killed, func() (results.Recovery, error) { return recovery(ctx, s.Target, cfg.TTL, false) })
				}
				measure(ctx, r, s, &s.res.Silent, func() (results.Recovery, error) { return recovery(ctx, s.Target, cfg.TTL, true) })
			})
	}
	if pauses {
		left := pauseTime
		for _, j := range jobs[pausesBegan:] {
			left -= j.time
		}
		jobs = append(jobs, job{step{"wait for the end of the quarantines", max(0, left)}, r.awaitPauses})
	}
	if cfg.runs("loss") { // last, because it does not restart the servers
		together("let servers lose their majority", refusalWait, r.loss)
	}
	return jobs
}

// loss cannot use measure: in the end, the servers do not respond.
func (r *runner) loss(ctx context.Context, s *subject) {
	if !r.responding(ctx, s) {
		return
	}
	res, err := loss(ctx, s.Target, r.cfg.TTL)
	if errors.Is(err, errExternal) {
		s.res.Loss.Skipped = err.Error()
		return
	}
	s.res.Loss.Set(res, err)
}
