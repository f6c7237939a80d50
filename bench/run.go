package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"example.com/distlock"
)

// Run starts servers, runs the workloads and stops the servers. It returns an error if cfg
// is invalid. If a workload fails or ctx ends early, the Report contains the other results,
// and [Report.Err] returns an error.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	r := &runner{cfg: cfg, report: &Report{Setup: describe(time.Now())}}
	r.report.Setup.Busy = busyCores()
	r.servers = &servers{provider: cfg.Provider, log: r, buildImages: true}
	r.report.Setup.Duration, r.report.Setup.TTL, r.report.Setup.CrashTTL = cfg.Duration, cfg.TTL, cfg.CrashTTL

	jobs := r.plan()
	steps := make([]step, len(jobs))
	for i, j := range jobs {
		steps[i] = j.step
	}
	r.progress = newProgress(cfg.Progress, steps)
	for _, j := range jobs {
		if ctx.Err() != nil {
			break
		}
		r.progress.next()
		j.run(ctx)
	}
	for _, s := range r.subjects {
		s.dropUnfinished()
		if s.res.Backend == "zookeeper" && s.res.Failure == "" && s.target != nil && s.fault == nil {
			if err := s.removePlainNodes(cfg.TTL); err != nil {
				r.progress.say("zookeeper: remove %s: %v", plainPrefix, err)
			}
		}
	}
	if ctx.Err() != nil {
		r.report.Interrupted = true
		for _, res := range r.report.Results {
			res.missing = "the run was interrupted before this test"
		}
	}
	r.report.Setup.Provider = r.servers.name()
	// Processes keep their data in os.TempDir. The volumes of containers are usually on the same disk.
	if p := r.report.Setup.Provider; p == "processes" || p == "containers" {
		// Measure this after the workloads, when the servers no longer write to the disk.
		if r.report.Setup.Fsync, err = fsyncTime(os.TempDir()); err != nil {
			r.progress.say("fsync: %v", err)
		}
	}
	if err := r.servers.close(); err != nil {
		r.progress.say("stopping the servers: %v", err)
	}
	r.progress.stop()
	r.report.finish(time.Now())
	return r.report, nil
}

type runner struct {
	cfg      Config
	servers  *servers
	progress *progress
	report   *Report
	subjects []*subject
}

// Write shows the log of package testbed in the progress.
func (r *runner) Write(p []byte) (int, error) {
	r.progress.say("%s", strings.TrimRight(string(p), "\n"))
	return len(p), nil
}

// A subject is a backend, its servers and its results.
type subject struct {
	*target
	res *Result

	tallies   map[*Outcome[Load]]*tally      // of the closed loops
	latencies map[*Outcome[Latency]][]timing // of the open loops
}

func newSubject(backend string) *subject {
	s := &subject{res: &Result{Backend: backend}, tallies: map[*Outcome[Load]]*tally{}, latencies: map[*Outcome[Latency]][]timing{}}
	s.res.Code, _ = countCode(backend)
	return s
}

func (r *runner) start(ctx context.Context, s *subject) {
	t, err := r.servers.start(ctx, s.res.Backend)
	if err != nil {
		s.res.Failure = err.Error()
		return
	}
	s.target = t
	s.res.Servers, s.res.Durability, s.res.Loopback = len(t.addrs), t.durability, onLoopback(t.addrs)
	if len(t.servers) > 0 {
		s.res.Settings = t.servers[0].Settings()
	}
	if s.res.Version, err = t.version(ctx); err != nil {
		r.progress.say("%s: version: %v", s.res.Backend, err)
	}
}

// responding reports whether a lock can be acquired and all servers respond. If
// not, it sets the backend's Failure, so that later workloads are skipped instead of each
// running into a timeout.
func (r *runner) responding(ctx context.Context, s *subject) bool {
	if s.res.Failure != "" || ctx.Err() != nil {
		return false
	}
	err := func() error {
		ctx, cancel := context.WithTimeout(ctx, r.cfg.callLimit)
		defer cancel()
		c, err := s.dial(distlock.WithTTL(r.cfg.TTL))
		if err != nil {
			return err
		}
		defer c.Close()
		if err := s.reachable(ctx); err != nil {
			return err
		}
		lk, err := c.Lock(ctx, "responding")
		if err != nil {
			return err
		}
		return lk.Unlock()
	}()
	if err != nil && ctx.Err() == nil {
		s.res.Failure = fmt.Sprintf("the servers do not respond: %v", err)
		r.progress.say("%s: %s", s.res.Backend, s.res.Failure)
	}
	return err == nil
}

// measure runs a workload and stores its outcome, unless the servers have failed before. If a
// server fails meanwhile, perhaps too late for a call to notice, the outcome is a failure.
func measure[T any](ctx context.Context, r *runner, s *subject, out *Outcome[T], workload func() (T, error)) {
	if s.res.Failure != "" || ctx.Err() != nil {
		return
	}
	value, err := workload()
	switch {
	case errors.Is(err, errExternal), errors.Is(err, errOnlyServer):
		out.Skipped = err.Error()
		return
	case ctx.Err() != nil && err != nil:
		out.Value, out.Ran = value, false // only its violations count
		return
	}
	if !r.responding(ctx, s) && s.res.Failure != "" {
		out.set(value, errors.New(s.res.Failure))
		return
	}
	if out.set(value, err); err != nil {
		r.progress.say("%s: %v", s.res.Backend, err) // the report lists it again
	}
}
