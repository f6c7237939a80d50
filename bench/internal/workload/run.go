// Package workload runs the workloads of the benchmark, and produces their results. plan.go lists the
// steps of a run. Each fault has a file with its name, and rounds.go runs the loads.
package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/setup"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/admin"
)

// Config is bench.Config, after it has been checked and has got its defaults.
type Config struct {
	Backends, Workloads             []string
	Duration, Warmup, TTL, CrashTTL time.Duration
	Crashes                         int
	Provider                        string
	Servers                         []string
	Progress                        io.Writer
	Hold                            []string
}

func (cfg Config) runs(workload string) bool { return slices.Contains(cfg.Workloads, workload) }

const defaultCallLimit = 10 * time.Second

// Run starts servers, runs the workloads and stops the servers, as bench.Run describes. The Table of
// the report is empty.
func Run(ctx context.Context, cfg Config) (*results.Report, error) {
	r := &runner{cfg: cfg, callLimit: defaultCallLimit, busyCores: setup.BusyCores}
	if err := r.chooseSubjects(ctx); err != nil {
		return nil, err
	}
	r.report = &results.Report{Setup: setup.Describe(time.Now())}
	r.report.Setup.Busy = setup.BusyCores()
	if !slices.ContainsFunc(r.subjects, func(s *subject) bool { return results.HasPlain(s.res.Backend) }) {
		clear(r.report.Setup.Clients) // the run uses none of them
	}
	r.servers = &target.Servers{Provider: cfg.Provider, Log: r, BuildImages: true}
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
		r.rest(ctx)
		r.progress.next()
		j.run(ctx)
	}
	r.background.Wait() // after an interrupt
	for _, s := range r.subjects {
		s.dropUnfinished()
	}
	if ctx.Err() != nil {
		r.report.Interrupted = true
		for _, res := range r.report.Results {
			res.Missing = "the run was interrupted before this test"
		}
	}
	r.cleanUp(ctx)
	r.report.Setup.Provider = r.servers.Name()
	if len(cfg.Servers) > 0 {
		r.report.Setup.Provider = "external"
	}
	r.measureFsync()
	if err := r.servers.Close(); err != nil {
		r.progress.say("stopping the servers: %v", err)
	}
	r.progress.stop()
	r.report.Finish(time.Now())
	return r.report, nil
}

type runner struct {
	cfg       Config
	callLimit time.Duration // of each Lock and Unlock on running servers
	servers   *target.Servers
	progress  *progress
	report    *results.Report
	subjects  []*subject

	busyCores func() float64 // watches the machine for a moment; if it is nil, there are no rests
	rested    time.Time

	pauses     []*pause
	background sync.WaitGroup // of the pauses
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
	r.progress = newProgress(r.cfg.Progress, nil) // for the warnings of the URLs, until there is a plan
	defer r.progress.stop()
	return r.checkServers(ctx)
}

// Write shows the log of package testbed in the progress.
func (r *runner) Write(p []byte) (int, error) {
	r.progress.say("%s", strings.TrimRight(string(p), "\n"))
	return len(p), nil
}

// A subject is a backend, its servers and its results.
type subject struct {
	*target.Target
	res   *results.Result
	fsync *target.Target // other servers of a backend on Redis, with appendfsync always

	tallies   map[*results.Outcome[results.Load]]*tally      // of the closed loops
	latencies map[*results.Outcome[results.Latency]][]timing // of the open loops

	unwatched bool // the progress has said that etcd does not tell its size
}

func newSubject(backend string) *subject {
	return &subject{res: &results.Result{Backend: backend}, tallies: map[*results.Outcome[results.Load]]*tally{}, latencies: map[*results.Outcome[results.Latency]][]timing{}}
}

// prepare starts the servers of s unless they are running, and describes them.
func (r *runner) prepare(ctx context.Context, s *subject) {
	var err error
	if !s.res.Given() {
		s.Target, err = r.servers.Start(ctx, s.res.Backend, target.UsualTimeouts()...)
		r.report.Setup.Published = r.servers.Bed != nil && r.servers.Bed.Published()
	}
	if err == nil && s.URL != nil && s.Fault == nil {
		s.URL.Scope = cmp.Or(s.URL.Scope, admin.NewScope("bench"))
		r.progress.say("%s: writing under %s, inside the prefix", s.res.Label(), s.URL.Scope)
		err = r.awaitQuarantine(ctx, s)
	}
	if err != nil {
		if ctx.Err() == nil {
			s.res.Failure = err.Error()
			r.progress.say("%s: %v", s.res.Label(), err)
		}
		return
	}
	s.res.Durability = s.Durability
	if s.URL == nil {
		return
	}
	r.noteUnknownCosts(s.Servers)
	s.res.Servers, s.res.Loopback = len(s.URL.Hosts), s.URL.Socket() || onLoopback(s.URL.Hosts)
	if d := s.Capabilities; s.URL.Scheme.Opaque {
		s.res.Loopback, s.res.Lacks = s.DialedLoopback(), results.Lacks{Fencing: !d.Fencing, FIFO: !d.FIFO}
	}
	if s.Fault != nil {
		s.res.Settings = s.Servers[0].Settings()
	}
	if s.res.Version, err = s.Version(ctx); err != nil {
		r.progress.say("%s: version: %v", s.res.Label(), err)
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
		ctx, cancel := context.WithTimeout(ctx, r.callLimit)
		defer cancel()
		c, err := s.Dial(ctx, distlock.WithTTL(s.Limit(r.cfg.TTL)))
		if err != nil {
			return err
		}
		defer c.Close()
		if err := s.Reachable(ctx); err != nil {
			return err
		}
		return lockOnce(ctx, c)
	}()
	if err != nil && ctx.Err() == nil {
		s.res.Failure = fmt.Sprintf("the servers do not respond: %v", err)
		if errors.Is(err, distlock.ErrInvalid) { // such as a TTL below this backend's limit
			s.res.Failure = err.Error()
		}
		r.progress.say("%s: %s", s.res.Label(), s.res.Failure)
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
func measure[T any](ctx context.Context, r *runner, s *subject, out *results.Outcome[T], workload func() (T, error)) {
	if s.res.Failure != "" || ctx.Err() != nil {
		return
	}
	value, err := workload()
	switch why := whySkipped(err); {
	case why != "":
		out.Skipped = why
		return
	case ctx.Err() != nil && err != nil:
		out.Value, out.Ran = value, false // only its violations count
		return
	}
	if !r.responding(ctx, s) && s.res.Failure != "" {
		out.Set(value, errors.New(s.res.Failure))
		return
	}
	if out.Set(value, err); err != nil {
		r.progress.say("%s: %v", s.res.Label(), err) // the report lists it again
	}
}

// whySkipped returns the reason if err says that a workload cannot run here, and "" for a failure or nil.
func whySkipped(err error) string {
	for _, why := range []error{errExternal, results.ErrOnlyServer, errSlowFault, errNoDial, errOneProcess, errNoHolder, errNoMemberDelay} {
		if errors.Is(err, why) {
			return why.Error()
		}
	}
	return ""
}

// onLoopback reports whether all servers are reached over the loopback interface.
func onLoopback(addrs []string) bool {
	for _, a := range addrs {
		host, _, err := net.SplitHostPort(a)
		if err != nil {
			return false
		}
		if ip := net.ParseIP(host); host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			return false
		}
	}
	return true
}
