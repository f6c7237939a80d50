// Package results defines what a run of the benchmark measures. Package workload produces it, package
// claims judges it, and package render shows it.
//
// Package bench repeats the types of a [Report] for its callers and for report.json, and documents
// their fields. Add a new field to both packages.
package results

import (
	"cmp"
	"errors"
	"slices"
	"time"
)

// An Outcome is the result of a workload, or the reason why there is none.
type Outcome[T any] struct {
	Value            T
	Ran              bool
	Failure, Skipped string
}

// Set stores what a workload has returned.
func (o *Outcome[T]) Set(v T, err error) {
	o.Value, o.Ran = v, err == nil
	if err != nil {
		o.Failure = err.Error()
	}
}

// Or returns o, or else other if the run has not attempted o's workload.
func (o Outcome[T]) Or(other Outcome[T]) Outcome[T] {
	if o.Ran || o.Failure != "" || o.Skipped != "" {
		return o
	}
	return other
}

// Result contains all results of one backend.
type Result struct {
	Backend                   string
	Servers                   int
	Version, Durability       string
	Loopback                  bool
	Code                      Code
	Title, URL, Leftovers     string
	Settings                  []string
	Failure                   string
	Missing                   string // why workloads have no result if they did not start
	Lacks                     Lacks
	Alone, Many, Hot, Local   Outcome[Load]
	Crash                     Outcome[Crash]
	Reentry                   Outcome[Reentry]
	Killed, Silent            Outcome[Recovery]
	Loss                      Outcome[Loss]
	Warmup                    Outcome[Warmup]
	Few, Most, Polling, Reads Outcome[Load]
	Latency                   Latencies
	Partition                 Outcome[Partition]
	Failover                  Outcome[Failover]
	Plain                     Plain
	Fleet, FleetFsync         Outcome[Load]
	Work, WorkPolling         Outcome[Load]
	Restart, Quarantined      Outcome[Failover]
}

// Lacks says what the driver of a registered backend does not promise.
type Lacks struct{ Fencing, FIFO bool }

// Queues reports whether r's waiters form a queue whose price can be measured.
func (r *Result) Queues() bool {
	return r.Backend != "redlock" && r.Backend != "memory" && !r.Lacks.FIFO
}

// Values of Result.Durability.
const (
	InMemory = "in memory, no persistence"
	OnDisk   = "each write synced to disk before the reply"
)

// Given reports whether the servers are from Config.Servers, so that little is known about them.
func (r *Result) Given() bool { return r.URL != "" }

// Column names r's column.
func (r *Result) Column() string { return cmp.Or(r.Title, Title(r.Backend)) }

// Label names r in the progress and in failures.
func (r *Result) Label() string { return cmp.Or(r.Title, r.Backend) }

// Plain contains the results of the plain recipe: the lock that the server's documentation
// describes, without this library. The fields mean the same as in Result.
type Plain struct {
	Alone, Few, Many, Most, Hot Outcome[Load]
	Latency                     Latencies
	Fleet, Work                 Outcome[Load]
}

// Latencies contains the results of open loops, by the time that was added to each round trip.
type Latencies struct {
	Direct, Near, Far Outcome[Latency]
}

// A check is the part of an outcome that does not depend on its type.
type check struct {
	what, failure string
	violations    []string
}

// checks lists all outcomes of r.
func (r *Result) checks() []check {
	all := []check{{"warm-up", r.Warmup.Failure, r.Warmup.Value.Violations}}
	for _, l := range ClosedLoops {
		o := l.Outcome(r)
		all = append(all, check{l.Name, o.Failure, o.Value.Violations})
	}
	for i, l := range []Latencies{r.Latency, r.Plain.Latency} {
		what := []string{"latency", "latency, plain recipe"}[i]
		all = append(all, check{what, l.Direct.Failure, nil}, check{what + ", +1 ms", l.Near.Failure, nil}, check{what + ", +5 ms", l.Far.Failure, nil})
	}
	return append(all,
		check{"re-entry", r.Reentry.Failure, nil},
		check{"client crash", r.Crash.Failure, r.Crash.Value.Violations},
		check{"partition", r.Partition.Failure, r.Partition.Value.Violations},
		check{"failover", r.Failover.Failure, r.Failover.Value.Violations},
		check{"restart", r.Restart.Failure, r.Restart.Value.Violations},
		check{"quarantine", r.Quarantined.Failure, r.Quarantined.Value.Violations},
		check{"server killed", r.Killed.Failure, r.Killed.Value.Violations},
		check{"server paused", r.Silent.Failure, r.Silent.Value.Violations},
		check{"loss of the majority", r.Loss.Failure, r.Loss.Value.Violations})
}

// Violations lists all cases of two holders at once or of tokens out of order.
func (r *Result) Violations() (all []string) {
	for _, c := range r.checks() {
		for _, v := range c.violations {
			all = append(all, r.Label()+": "+c.what+": "+v)
		}
	}
	return all
}

// Failures lists the workloads that failed. If the servers failed, it lists only that.
func (r *Result) Failures() (all []string) {
	if r.Failure != "" {
		return []string{r.Label() + ": " + r.Failure}
	}
	for _, c := range r.checks() {
		if c.failure != "" {
			all = append(all, r.Label()+": "+c.what+": "+c.failure)
		}
	}
	return all
}

// ContendedGrants returns the number of distlock's grants for which several clients competed. The other
// grants are checked too, but even a broken server would pass.
func (r *Result) ContendedGrants() (n int64) {
	for _, o := range []Outcome[Load]{r.Hot, r.Polling, r.Work, r.WorkPolling} {
		n += o.Value.Cycles
	}
	return n
}

// Report is the result of one run of the benchmark.
type Report struct {
	Setup                Setup
	Results              []*Result
	Table                []Row
	Violations, Failures []string
	Interrupted          bool
}

var (
	// ErrViolation means that two clients held a lock at the same time, or that a token
	// did not grow.
	ErrViolation = errors.New("mutual exclusion or token order was violated")

	// ErrIncomplete means that some workloads failed.
	ErrIncomplete = errors.New("some measurements failed")

	// ErrInterrupted means that the run was interrupted.
	ErrInterrupted = errors.New("interrupted")
)

// Given reports whether the servers are from Config.Servers.
func (r *Report) Given() bool { return slices.ContainsFunc(r.Results, (*Result).Given) }

// Err returns nil, ErrViolation, ErrInterrupted or ErrIncomplete. If several apply, it
// returns the first in this order.
func (r *Report) Err() error {
	switch {
	case len(r.Violations) > 0:
		return ErrViolation
	case r.Interrupted:
		return ErrInterrupted
	case len(r.Failures) > 0:
		return ErrIncomplete
	}
	return nil
}

// Finish collects violations and failures, and notes how long the run took.
func (r *Report) Finish(now time.Time) {
	for _, res := range r.Results {
		r.Violations = append(r.Violations, res.Violations()...)
		r.Failures = append(r.Failures, res.Failures()...)
	}
	r.Setup.Took = now.Sub(r.Setup.Date).Round(time.Second)
}
