package bench

import (
	"io"
	"time"

	"example.com/distlock/bench/internal/render"
	"example.com/distlock/bench/internal/results"
)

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
	ErrViolation = results.ErrViolation

	// ErrIncomplete means that some workloads failed.
	ErrIncomplete = results.ErrIncomplete

	// ErrInterrupted means that the run was interrupted.
	ErrInterrupted = results.ErrInterrupted
)

// Err returns nil, ErrViolation, ErrInterrupted or ErrIncomplete. If several apply, it
// returns the first in this order.
func (r *Report) Err() error {
	return (&results.Report{Violations: r.Violations, Failures: r.Failures, Interrupted: r.Interrupted}).Err()
}

// WriteSummary writes a few sentences with the main findings, and the eight rows of the textbook's table
// with claims, results and verdicts. For up to four backends without [Config.Servers], it needs at most
// 43 lines of 100 columns.
// [Report.WriteTerminal] writes all rows.
func (r *Report) WriteSummary(w io.Writer) error { return render.Summary(w, r.internal()) }

// WriteTerminal writes the whole comparison for a terminal of 100 columns. Each cell shows the
// result, the claim and the verdict. The reasons follow as notes. See also [Report.WriteSummary].
func (r *Report) WriteTerminal(w io.Writer) error { return render.Terminal(w, r.internal()) }

// WriteMarkdown writes the comparison as a Markdown document.
func (r *Report) WriteMarkdown(w io.Writer) error { return render.Markdown(w, r.internal()) }

// WriteHTML writes the comparison with charts as one web page. The page needs no scripts and
// no other files.
func (r *Report) WriteHTML(w io.Writer) error { return render.HTML(w, r.internal()) }

// Setup describes the machine, the software and the settings of a run.
type Setup struct {
	Date     time.Time     `json:"date"`
	Took     time.Duration `json:"took_ns"`
	CPU      string        `json:"cpu"`
	Cores    int           `json:"cores"` // CPU cores that this program may use; the servers share them
	OS       string        `json:"os"`
	Load     string        `json:"load"`       // load average of the last minute before the run
	Busy     float64       `json:"busy_cores"` // cores that other programs used just before the run
	Go       string        `json:"go"`
	Revision string        `json:"revision,omitempty"` // revision of this module, if known
	Fsync    time.Duration `json:"fsync_ns,omitempty"` // median time to sync a small write in os.TempDir; 0 if unknown or if the servers are external

	Provider string            `json:"provider"` // provider of the servers: containers, processes, external or none
	Clients  map[string]string `json:"clients"`  // client libraries and versions

	Duration time.Duration `json:"duration_ns"`  // measured time of each main load, such as Result.Many
	TTL      time.Duration `json:"ttl_ns"`       // requested TTL, except where CrashTTL applies
	CrashTTL time.Duration `json:"crash_ttl_ns"` // requested TTL for crashes, partitions and the failover
}

// A Row is one line of the comparison. In How and in the Figure of a cell, details may follow after an empty line.
type Row struct {
	Dimension string `json:"dimension"`
	How       string `json:"how"`     // describes the measurement
	Claimed   bool   `json:"claimed"` // the textbook makes a claim about at least one backend
	Cells     []Cell `json:"cells"`
}

// A Cell compares a claim of the textbook with the result of one backend.
type Cell struct {
	Backend   string  `json:"backend"`
	Claim     string  `json:"claim,omitempty"`
	Figure    string  `json:"figure,omitempty"` // the result; one line for each recipe if there are several
	Verdict   Verdict `json:"verdict"`
	Direction string  `json:"direction,omitempty"` // faster or slower, if a number differs from the claim
	Reason    string  `json:"reason"`
}

// A Verdict says whether the measurements confirm a claim of the textbook.
type Verdict string

// The verdicts.
const (
	Reproduced    Verdict = "reproduced"          // the claim holds; if it is a number, within a factor of two
	Borderline    Verdict = "borderline"          // the next run may confirm or refute the claim
	Differs       Verdict = "differs"             // the claim does not hold in this run
	DependsOnLoad Verdict = "depends on the load" // the claim holds under one load, and not under another
	NotComparable Verdict = "not comparable"      // there is no claim, or this set-up cannot test it
	NotMeasured   Verdict = "not measured"        // there is no result; Reason says why
	Violated      Verdict = "VIOLATION"           // two clients held a lock at once, or a token did not grow: the results are invalid
)
