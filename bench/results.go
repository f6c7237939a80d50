package bench

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
)

// An Outcome is the result of a workload, or the reason why there is none.
type Outcome[T any] struct {
	Value   T
	Ran     bool   // Value is valid
	Failure string // why the workload failed
	Skipped string // why the workload cannot run on these servers
}

func (o *Outcome[T]) set(v T, err error) {
	o.Value, o.Ran = v, err == nil
	if err != nil {
		o.Failure = err.Error()
	}
}

// MarshalJSON writes the value, the failure or null.
func (o Outcome[T]) MarshalJSON() ([]byte, error) {
	switch {
	case o.Ran:
		return json.Marshal(o.Value)
	case o.Failure != "":
		return json.Marshal(map[string]string{"failure": o.Failure})
	}
	return []byte("null"), nil
}

// UnmarshalJSON reads what MarshalJSON has written.
func (o *Outcome[T]) UnmarshalJSON(data []byte) error {
	var failed *struct{ Failure string }
	if err := json.Unmarshal(data, &failed); err != nil || failed == nil {
		return err
	}
	*o = Outcome[T]{Ran: failed.Failure == "", Failure: failed.Failure}
	return json.Unmarshal(data, &o.Value)
}

// Result contains all results of one backend.
type Result struct {
	Backend    string `json:"backend"`
	Servers    int    `json:"servers"`
	Version    string `json:"version"`
	Durability string `json:"durability"`
	Loopback   bool   `json:"loopback"`
	Code       Code   `json:"code"`

	// These are set for the servers of Config.Servers. Servers then counts the hosts in the URL.
	Title string `json:"title,omitempty"` // of the column; no other column has the same
	URL   string `json:"url,omitempty"`   // without credentials

	Leftovers string `json:"leftovers,omitempty"` // why data of the run is still on external servers

	Settings []string `json:"settings,omitempty"` // server settings that are not defaults

	// Failure is set if the servers did not start, no longer respond, or are almost full. No
	// workload runs after that.
	Failure string `json:"failure,omitempty"`

	missing string // why workloads have no result if they did not start

	Alone   Outcome[Load]     `json:"alone"`      // one caller, one lock
	Many    Outcome[Load]     `json:"many_names"` // many callers with one lock each, one client
	Hot     Outcome[Load]     `json:"hot_name"`   // many callers for one lock, one client each
	Local   Outcome[Load]     `json:"hot_local"`  // many callers for one lock, one client
	Crash   Outcome[Crash]    `json:"crash"`
	Reentry Outcome[Reentry]  `json:"reentry"`
	Killed  Outcome[Recovery] `json:"server_killed"`
	Silent  Outcome[Recovery] `json:"server_silent"`
	Loss    Outcome[Loss]     `json:"server_loss"`

	Warmup    Outcome[Warmup]    `json:"warmup"`
	Few       Outcome[Load]      `json:"few_names"`   // like Many, with fewer callers
	Most      Outcome[Load]      `json:"most_names"`  // like Many, with more callers
	Polling   Outcome[Load]      `json:"hot_polling"` // like Hot, but waiters poll with TryLock
	Reads     Outcome[Load]      `json:"reads"`       // like Many, but a cycle is one read and takes no lock
	Latency   Latencies          `json:"latency"`
	Partition Outcome[Partition] `json:"partition"`
	Failover  Outcome[Failover]  `json:"failover"` // only for Redis

	Plain Plain `json:"plain"`
}

// given reports whether the servers are from Config.Servers, so that little is known about them.
func (r *Result) given() bool { return r.URL != "" }

// title names r's column.
func (r *Result) title() string { return cmp.Or(r.Title, title(r.Backend)) }

// label names r in the progress and in failures.
func (r *Result) label() string { return cmp.Or(r.Title, r.Backend) }

// Plain contains the results of the plain recipe: the lock that the server's documentation
// describes, without this library. The fields mean the same as in Result.
type Plain struct {
	Alone   Outcome[Load] `json:"alone"`
	Few     Outcome[Load] `json:"few_names"`
	Many    Outcome[Load] `json:"many_names"`
	Most    Outcome[Load] `json:"most_names"`
	Hot     Outcome[Load] `json:"hot_name"`
	Latency Latencies     `json:"latency"`
}

// Latencies contains the results of open loops, by the time that was added to each round trip.
type Latencies struct {
	Direct Outcome[Latency] `json:"direct"`
	Near   Outcome[Latency] `json:"plus_1ms"`
	Far    Outcome[Latency] `json:"plus_5ms"`
}

// A check is the part of an outcome that does not depend on its type.
type check struct {
	what, failure string
	violations    []string
}

// checks lists all outcomes of r.
func (r *Result) checks() []check {
	all := []check{{"warm-up", r.Warmup.Failure, r.Warmup.Value.Violations}}
	for _, l := range closedLoops {
		o := l.outcome(r)
		all = append(all, check{l.name, o.Failure, o.Value.Violations})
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
		check{"server killed", r.Killed.Failure, r.Killed.Value.Violations},
		check{"server paused", r.Silent.Failure, r.Silent.Value.Violations},
		check{"loss of the majority", r.Loss.Failure, r.Loss.Value.Violations})
}

// violations lists all cases of two holders at once or of tokens out of order.
func (r *Result) violations() (all []string) {
	for _, c := range r.checks() {
		for _, v := range c.violations {
			all = append(all, r.label()+": "+c.what+": "+v)
		}
	}
	return all
}

// failures lists the workloads that failed. If the servers failed, it lists only that.
func (r *Result) failures() (all []string) {
	if r.Failure != "" {
		return []string{r.label() + ": " + r.Failure}
	}
	for _, c := range r.checks() {
		if c.failure != "" {
			all = append(all, r.label()+": "+c.what+": "+c.failure)
		}
	}
	return all
}

// grants returns the number of distlock's grants that were checked in the closed loops. It does
// not include the warm-up, which was checked too.
func (r *Result) grants() (n int64) {
	for _, o := range []Outcome[Load]{r.Alone, r.Few, r.Many, r.Most, r.Hot, r.Polling, r.Local} {
		n += o.Value.Cycles
	}
	return n
}

// remarks lists a warm-up that was too short, lost locks and repeated calls of Unlock.
func (r *Result) remarks() (all []string) {
	if w := r.Warmup.Value; r.Warmup.Ran && !w.Steady && r.Failure == "" && r.missing == "" {
		all = append(all, fmt.Sprintf("%s was not steady after %.0f s of warm-up, so its figures may be too low. Raise -warmup.", r.title(), w.Seconds))
	}
	for _, l := range closedLoops {
		load := l.outcome(r).Value
		if load.Repeated > 0 {
			all = append(all, fmt.Sprintf("%s, %s: %d calls of Unlock were repeated, because the client could not tell whether the lock was released; first error: %s",
				r.label(), l.name, load.Repeated, load.Open))
		}
		if load.Lost > 0 {
			all = append(all, fmt.Sprintf("%s, %s: %d locks were lost while held; their holders were notified", r.label(), l.name, load.Lost))
		}
	}
	return all
}

// Report is the result of one run of the benchmark.
type Report struct {
	Setup       Setup     `json:"setup"`
	Results     []*Result `json:"results"`
	Table       []Row     `json:"table"`
	Violations  []string  `json:"violations,omitempty"`
	Failures    []string  `json:"failures,omitempty"`
	Interrupted bool      `json:"interrupted,omitempty"`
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

// given reports whether the servers are from Config.Servers.
func (r *Report) given() bool { return slices.ContainsFunc(r.Results, (*Result).given) }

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

// finish collects violations and failures, and compares the results with the claims.
func (r *Report) finish(now time.Time) {
	for _, res := range r.Results {
		r.Violations = append(r.Violations, res.violations()...)
		r.Failures = append(r.Failures, res.failures()...)
	}
	r.Setup.Took = now.Sub(r.Setup.Date).Round(time.Second)
	r.Table = compare(r.Results, r.Setup.Cores)
}
