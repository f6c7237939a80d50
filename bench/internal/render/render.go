// Package render writes a report for readers: for a terminal, as Markdown, and as a web page with charts.
package render

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// A view is a report with the methods that describe and draw it.
type view struct{ *results.Report }

// answers returns the findings with which a whole report begins.
func (r view) answers() []claims.Answer { return append(claims.Answers(r.Report), claims.PausedHolder) }

// terms explains the words and signs that all rows use.
const terms = "The plain recipe is the usual lock without distlock, such as SET NX. Where a cell shows both, the verdict is about the plain recipe. " +
	"A rate counts pairs of Lock and Unlock, and ± is half the range of the rounds."

// how describes the measurement of a row in one paragraph.
func how(row results.Row) string {
	brief, details := format.SplitDetails(row.How)
	return strings.Join(append([]string{brief + "."}, details...), " ")
}

// intro describes the set-up and the method.
func (r view) intro() []string {
	s := r.Setup
	var (
		cores    = "shared by servers and clients"
		redis    = "one or five Redis"
		faults   = "crashes, partitions, the failover and the restart"
		distance = "on a second cluster whose ZooKeeper uses only the JVM's quick compiler and has a short warm-up"
	)
	if r.Given() {
		cores, faults = "for the clients", "crashes and partitions, unless a server limits it"
		redis, distance = "each Redis, without quarantine and replica_ack", "which add no time between the servers"
	}
	lines := []string{
		fmt.Sprintf("distlock %s, measured %s, took %v", cmp.Or(s.Revision, "of unknown revision"), s.Date.Format("2006-01-02 15:04 MST"), s.Took),
		fmt.Sprintf("%s, %d cores %s, %s, %s", s.CPU, s.Cores, cores, s.OS, s.Go),
		fmt.Sprintf("load average before the run: %s; servers run as: %s", s.Load, s.Servers()),
	}
	if s.Published {
		lines = append(lines, "all rates and latencies include the engine's port forwarder; if the engine runs in a virtual machine, the servers have only its cores and its disk")
		distance = "and only on Redis and Redlock, whose servers do not talk to each other"
	}
	for _, res := range r.Results {
		if res.Servers > 0 || res.Given() {
			lines = append(lines, introOf(res))
		}
	}
	var clients []string
	for _, path := range slices.Sorted(maps.Keys(s.Clients)) {
		clients = append(clients, path+" "+s.Clients[path])
	}
	if s.Fsync > 0 {
		lines = append(lines, fmt.Sprintf("writing 4 KiB to a file with fsync takes %s (median)", format.Duration(s.Fsync)))
	}
	if len(clients) > 0 {
		lines = append(lines, "client libraries: "+strings.Join(clients, ", "))
	}
	return append(lines,
		fmt.Sprintf("each main load is measured for %v and each other one for half of that or less, in %d rounds; the TTL of locks is %v, and %v for %s", s.Duration, results.Rounds, s.TTL, s.CrashTTL, faults),
		"plain recipes: SET NX on "+redis+", zk.Lock, etcd's concurrency.Mutex",
		"latency at a distance is measured through proxies, "+distance,
		"claims: the textbook's table has no column for Redlock",
		"verdicts: reproduced = the claim holds, ratios of rates and latencies within a factor of two; borderline = within 20 % of that limit; differs = the claim does not hold; depends on the load = it holds under one load, and not under another; not comparable = no claim, or one that this set-up cannot test")
}

// introOf describes r's servers.
func introOf(r *results.Result) string {
	where := "over the network"
	if r.Loopback {
		where = "on loopback"
	}
	line := fmt.Sprintf("%s: %d × %s, %s, %s", r.Column(), r.Servers, format.OrUnknown(r.Version), where, r.Durability)
	if r.Given() {
		line = fmt.Sprintf("%s: %s, %s (machines, persistence and other load unknown)", r.Column(), r.URL, format.OrUnknown(r.Version))
	}
	if w := r.Warmup.Value; w.Steady {
		line += fmt.Sprintf(", steady after %.0f s of warm-up", w.Seconds)
	}
	if results.Registered(r.Backend) {
		line += "; the benchmark knows only its driver, so all figures are with distlock, and requests are not counted"
	}
	if len(r.Settings) > 0 {
		line += "; settings that are not defaults: " + strings.Join(r.Settings, ", ")
	}
	return line
}

// closing lists violations, failures and remarks.
func (r view) closing() []string { return append(r.problems(), r.remarks()...) }

// problems lists the reasons for an error of Report.Err, the worst first.
func (r view) problems() (lines []string) {
	for _, v := range r.Violations {
		lines = append(lines, "VIOLATION: "+v)
	}
	if r.Interrupted {
		lines = append(lines, "Interrupted: some tests did not run.")
	}
	for _, f := range r.Failures {
		lines = append(lines, "Not measured: "+f)
	}
	return lines
}

func (r view) remarks() (lines []string) {
	var grants int64
	for _, res := range r.Results {
		if res.Leftovers != "" {
			lines = append(lines, res.Column()+": "+res.Leftovers)
		}
		if ttl := cmp.Or(res.Crash.Value.TTL, res.Partition.Value.TTL); ttl > 0 && r.Setup.CrashTTL > 0 && ttl != r.Setup.CrashTTL {
			lines = append(lines, fmt.Sprintf("%s allowed a TTL of %v instead of %v for crashes and partitions.", res.Column(), ttl, r.Setup.CrashTTL))
		}
		lines = append(lines, remarksOn(res, r.Setup.LeftOut)...)
		grants += res.ContendedGrants()
	}
	if len(r.Violations) == 0 && grants > 0 {
		lines = append(lines, fmt.Sprintf("While all servers ran, none of %s contended grants had two holders or a token out of order.", format.Thousands(int(grants))))
	}
	return lines
}

// notes numbers the reasons in a table. Equal reasons share a number.
type notes struct{ list []string }

func (n *notes) number(reason string) int {
	if i := slices.Index(n.list, reason); i >= 0 {
		return i + 1
	}
	n.list = append(n.list, reason)
	return len(n.list)
}

const noClaimShort = "(no claim)"

// verdict returns the verdict with the number of the note that explains it. If the textbook
// makes no claim about the whole row, there is nothing to explain and verdict returns "".
func verdict(c results.Cell, row results.Row, n *notes) string {
	switch {
	case c.Reason == claims.NoClaim && !row.Claimed:
		return ""
	case c.Reason == claims.NoClaim:
		return noClaimShort
	case c.Direction != "":
		return fmt.Sprintf("→ %s: %s [%d]", c.Verdict, c.Direction, n.number(c.Reason))
	}
	return fmt.Sprintf("→ %s [%d]", c.Verdict, n.number(c.Reason))
}

// remarksOn lists skipped checks, a warm-up that was too short, lost locks and repeated calls of Unlock.
// It does not repeat what is known to be left out.
func remarksOn(r *results.Result, leftOut []results.Omission) (all []string) {
	for _, why := range slices.Compact([]string{r.Crash.Skipped, r.Partition.Skipped, r.Latency.Far.Skipped}) {
		said := slices.ContainsFunc(leftOut, func(o results.Omission) bool { return o.Reason == why })
		if why != "" && !said && r.Failure == "" && r.Missing == "" {
			all = append(all, fmt.Sprintf("%s lacks some figures, because %s.", r.Column(), why))
		}
	}
	if r.Lacks.Fencing {
		all = append(all, r.Column()+" has no fencing tokens, so only its exclusion was checked.")
	}
	if w := r.Warmup.Value; r.Warmup.Ran && !w.Steady && r.Failure == "" && r.Missing == "" {
		all = append(all, fmt.Sprintf("%s was not steady after %.0f s of warm-up, so its figures may be too low. Raise -warmup.", r.Column(), w.Seconds))
	}
	for _, l := range results.ClosedLoops {
		load := l.Outcome(r).Value
		if load.Repeated > 0 {
			all = append(all, fmt.Sprintf("%s, %s: %d calls of Unlock were repeated, because the client could not tell whether the lock was released; first error: %s",
				r.Label(), l.Name, load.Repeated, load.Open))
		}
		if load.Lost > 0 {
			all = append(all, fmt.Sprintf("%s, %s: %d locks were lost while held; their holders were notified", r.Label(), l.Name, load.Lost))
		}
	}
	return all
}
