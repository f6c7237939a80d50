package workload

import (
	"context"
	"slices"
	"sync"
	"time"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/core/quarantine"
)

// A pause is a fault in which a Redis server loses its locks. The quarantine that follows lasts up to 50 s. So each
// pause gets servers of its own, and the run goes on while a few clients wait for them.
type pause struct {
	start  func() error // starts the servers
	strike func() error // causes the fault and measures; it must not touch the report
	store  func(error)  // writes the outcome into the report

	err error
}

// planPauses returns the pauses of s that the run includes.
func (r *runner) planPauses(ctx context.Context, s *subject) (pauses []*pause) {
	if s.Backend == "redis" && r.cfg.runs("failover") {
		pauses = append(pauses, r.amnesiaPause(ctx, s, &s.res.Failover, func() (amnesia, error) {
			primary, replica, err := r.servers.Bed.RedisPair(ctx)
			if err != nil {
				return amnesia{}, err
			}
			return failover(ctx, primary, replica)
		}))
	}
	if s.Backend == "redlock" && r.cfg.runs("restart") {
		pauses = append(pauses, r.amnesiaPause(ctx, s, &s.res.Restart, func() (amnesia, error) {
			t, err := r.servers.Start(ctx, s.Backend)
			if err != nil {
				return amnesia{}, err
			}
			return emptyRestart(t), nil
		}))
	}
	if s.Backend == "redis" && r.cfg.runs("recovery") {
		pauses = append(pauses, r.killPause(ctx, s))
	}
	return pauses
}

func (r *runner) amnesiaPause(ctx context.Context, s *subject, out *results.Outcome[results.Failover], start func() (amnesia, error)) *pause {
	var a amnesia
	var res forgotten
	return &pause{
		start:  func() (err error) { a, err = start(); return err },
		strike: func() (err error) { res, err = a.run(ctx, r.cfg.CrashTTL, r.cfg.Crashes); return err },
		store: func(err error) {
			measure(ctx, r, s, out, func() (results.Failover, error) { return res.open, err })
			s.res.Quarantined, s.res.Plain.Forgotten = *out, *out
			s.res.Quarantined.Value, s.res.Plain.Forgotten.Value = res.quarantined, res.plain
		},
	}
}

// killPause is the workload recovery on a single Redis.
func (r *runner) killPause(ctx context.Context, s *subject) *pause {
	var t *target.Target
	var res results.Recovery
	return &pause{
		start:  func() (err error) { t, err = r.servers.Start(ctx, s.Backend); return err },
		strike: func() (err error) { res, err = recovery(ctx, t, r.cfg.TTL, false); return err },
		store: func(err error) {
			measure(ctx, r, s, &s.res.Killed, func() (results.Recovery, error) { return res, err })
		},
	}
}

// pauseTime returns the expected time of the longest pause, and whether the run has any.
func (r *runner) pauseTime() (time.Duration, bool) {
	switch on := func(backend string) bool { return slices.Contains(r.cfg.Backends, backend) }; {
	case on("redis") && r.cfg.runs("failover"):
		return longestPause, true
	case on("redis") && r.cfg.runs("recovery"):
		return quarantine.Default, true
	default:
		return 0, on("redlock") && r.cfg.runs("restart")
	}
}

// strikeTime returns the time after which the clients of a pause only wait.
func (r *runner) strikeTime() time.Duration { return 3 * r.cfg.CrashTTL / 2 }

// startPauses returns when only the waiting is left. It starts all servers before the first fault, which they would disturb.
func (r *runner) startPauses(ctx context.Context) {
	var starting sync.WaitGroup
	for _, s := range r.subjects {
		if s.res.Failure != "" {
			continue
		}
		for _, p := range r.planPauses(ctx, s) {
			r.pauses = append(r.pauses, p)
			if s.Fault == nil {
				p.err = errExternal
				continue
			}
			starting.Go(func() { p.err = p.start() })
		}
	}
	starting.Wait()
	ready := slices.DeleteFunc(slices.Clone(r.pauses), func(p *pause) bool { return p.err != nil })
	for _, p := range ready {
		r.background.Go(func() { p.err = p.strike() })
	}
	if len(ready) > 0 {
		_ = Sleep(ctx, r.strikeTime()) // if ctx ends, so does the run
	}
}

func (r *runner) awaitPauses(context.Context) {
	r.background.Wait()
	for _, p := range r.pauses {
		p.store(p.err)
	}
}
