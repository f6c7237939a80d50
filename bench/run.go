package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/lib/admin"
)

// Run starts servers, runs the workloads and stops the servers. It returns an error if cfg
// is invalid. If a workload fails or ctx ends early, the Report contains the other results,
// and [Report.Err] returns an error.
//
// With [Config.Servers], Run first checks all of them. If one cannot be used, it returns an error that
// matches ErrIncomplete, or ErrInterrupted if ctx has ended. Otherwise it works under a new prefix
// inside that of each URL, and removes it in the end, even if ctx has ended.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	r := &runner{cfg: cfg}
	if err := r.chooseSubjects(ctx); err != nil {
		return nil, err
	}
	r.report = &Report{Setup: describe(time.Now())}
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
	}
	if ctx.Err() != nil {
		r.report.Interrupted = true
		for _, res := range r.report.Results {
			res.missing = "the run was interrupted before this test"
		}
	}
	r.cleanUp(ctx)
	r.report.Setup.Provider = r.servers.name()
	if len(cfg.Servers) > 0 {
		r.report.Setup.Provider = "external"
	}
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

func (r *runner) chooseSubjects(ctx context.Context) (err error) {
	if len(r.cfg.Servers) == 0 {
		for _, name := range r.cfg.Backends {
			r.subjects = append(r.subjects, newSubject(name))
		}
		return nil
	}
	if r.subjects, err = subjectsFor(r.cfg.Servers); err != nil {
		return err
	}
	return r.checkServers(ctx)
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

	unwatched bool // the progress has said that etcd does not tell its size
}

func newSubject(backend string) *subject {
	s := &subject{res: &Result{Backend: backend}, tallies: map[*Outcome[Load]]*tally{}, latencies: map[*Outcome[Latency]][]timing{}}
	s.res.Code, _ = countCode(backend)
	return s
}

// prepare starts the servers of s unless they are running, and describes them.
func (r *runner) prepare(ctx context.Context, s *subject) {
	var err error
	if !s.res.given() {
		s.target, err = r.servers.start(ctx, s.res.Backend)
	} else if s.quarantine > 0 {
		err = r.awaitQuarantine(ctx, s)
	}
	if err != nil {
		if ctx.Err() == nil {
			s.res.Failure = err.Error()
			r.progress.say("%s: %v", s.res.label(), err)
		}
		return
	}
	s.res.Durability = s.durability
	if s.url == nil {
		return
	}
	s.res.Servers, s.res.Loopback = len(s.url.Hosts), onLoopback(s.url.Hosts)
	if s.fault == nil {
		s.url.Scope = cmp.Or(s.url.Scope, admin.NewScope("bench"))
		r.progress.say("%s: writing under %s, inside the prefix", s.res.label(), s.url.Scope)
	} else {
		s.res.Settings = s.servers[0].Settings()
	}
	if s.res.Version, err = s.version(ctx); err != nil {
		r.progress.say("%s: version: %v", s.res.label(), err)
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
		c, err := s.dial(ctx, distlock.WithTTL(s.limit(r.cfg.TTL)))
		if err != nil {
			return err
		}
		defer c.Close()
		if err := s.reachable(ctx); err != nil {
			return err
		}
		return lockOnce(ctx, c)
	}()
	if err != nil && ctx.Err() == nil {
		s.res.Failure = fmt.Sprintf("the servers do not respond: %v", err)
		r.progress.say("%s: %s", s.res.label(), s.res.Failure)
	}
	return err == nil
}

func lockOnce(ctx context.Context, c *distlock.Client) error {
	lk, err := c.Lock(ctx, "responding")
	if err != nil {
		return err
	}
	return lk.Unlock()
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
		r.progress.say("%s: %v", s.res.label(), err) // the report lists it again
	}
}
