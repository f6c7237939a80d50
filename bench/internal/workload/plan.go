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
	"redis":     {time.Second, 4 * time.Second, time.Second},
	"redlock":   {time.Second, 4 * time.Second, time.Second},
	"zookeeper": {6 * time.Second, 40 * time.Second, 8 * time.Second},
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
		inTurn("prepare", func(s *subject) time.Duration { return s.Quarantine }, r.prepare)
	} else {
		inTurn("start servers", func(s *subject) time.Duration { return expected[s.res.Backend].start }, r.prepare)
	}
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
				measure(ctx, r, s, &s.res.Killed, func() (results.Recovery, error) { return recovery(ctx, s.Target, cfg.TTL, false) })
				measure(ctx, r, s, &s.res.Silent, func() (results.Recovery, error) { return recovery(ctx, s.Target, cfg.TTL, true) })
			})
	}
	if cfg.runs("failover") || cfg.runs("restart") || cfg.runs("loss") {
		together("let servers lose their locks or their majority", 3*cfg.CrashTTL+refusalWait, r.lastFaults)
	}
	return jobs
}

// lastFaults runs the faults that mostly wait. loss is the last, because it does not restart the servers.
func (r *runner) lastFaults(ctx context.Context, s *subject) {
	switch {
	case s.res.Backend == "redis" && r.cfg.runs("failover"):
		r.measureAmnesia(ctx, s, &s.res.Failover, func() (amnesia, error) {
			primary, replica, err := r.servers.Bed.RedisPair(ctx)
			if err != nil {
				return amnesia{}, err
			}
			return failover(primary, replica)
		})
	case s.res.Backend == "redlock" && r.cfg.runs("restart"):
		r.measureAmnesia(ctx, s, &s.res.Restart, func() (amnesia, error) { return emptyRestart(s.Target), nil })
	}
	if r.cfg.runs("loss") {
		r.loss(ctx, s)
	}
}

func (r *runner) measureAmnesia(ctx context.Context, s *subject, out *results.Outcome[results.Failover], prepare func() (amnesia, error)) {
	var quarantined results.Failover
	measure(ctx, r, s, out, func() (res results.Failover, err error) {
		if s.Fault == nil {
			return res, errExternal
		}
		a, err := prepare()
		if err == nil {
			res, quarantined, err = a.run(ctx, r.cfg.CrashTTL, r.cfg.Crashes)
		}
		return res, err
	})
	s.res.Quarantined = *out
	s.res.Quarantined.Value = quarantined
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
