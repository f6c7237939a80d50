package results

import (
	"slices"
	"time"
)

// Reentry reports what happens when a holder calls Lock again for the same lock.
type Reentry struct {
	Counted, Refused bool
	Requests         int64
}

// NotCounted is the Reentry.Requests of a backend whose requests cannot be counted.
const NotCounted = -1

// Crash reports how long a waiter had to wait for a lock after the process that held it
// was killed (SIGKILL). It has one sample per killed process.
type Crash struct {
	TTL        time.Duration
	Samples    []time.Duration
	Violations []string
}

// Median returns the median of the samples.
func (c Crash) Median() time.Duration { return Median(c.Samples) }

// OfTTL returns the median as a fraction of the TTL.
func (c Crash) OfTTL() float64 { return float64(c.Median()) / float64(c.TTL) }

// Partition reports what happened to holders that were cut off from the servers, while a rival
// waited. Index i of both lists belongs to the same holder. Times count from the cut.
type Partition struct {
	TTL         time.Duration
	Told, Rival []time.Duration
	Violations  []string
}

// Overlaps returns for each holder when it was told minus when its rival got the lock, in
// ascending order.
func (p Partition) Overlaps() []time.Duration {
	overlaps := make([]time.Duration, len(p.Told))
	for i := range overlaps {
		overlaps[i] = p.Told[i] - p.Rival[i]
	}
	slices.Sort(overlaps)
	return overlaps
}

// Failover reports for how long locks had two holders after a Redis server forgot them.
type Failover struct {
	TTL                 time.Duration
	Following, Stranded []time.Duration
	Violations          []string
}

// Worst returns the longest time with two holders.
func (f Failover) Worst() time.Duration {
	return Longest(slices.Concat(f.Following, f.Stranded))
}

// Forgotten returns the outcome of the fault in which a backend on Redis forgets locks.
func (r *Result) Forgotten() Outcome[Failover] { return r.Failover.Or(r.Restart) }

// Recovery reports how long calls took after one server failed. Each list has one time
// per client, in ascending order, counted from the failure. Calls that returned an error
// were repeated.
type Recovery struct {
	Lost                            int
	Renewal, Release, Handoff, Lock []time.Duration
	Violations                      []string
}

// Loss reports whether a client could still get a lock after servers were killed. First
// the largest minority is killed, then one more server.
type Loss struct {
	Servers, Minority, Majority int
	Granted                     bool
	Waited                      time.Duration
	Error                       string
	Violations                  []string
}

// Longest returns the greatest of times, or 0 if there are none.
func Longest(times []time.Duration) time.Duration {
	if len(times) == 0 {
		return 0
	}
	return slices.Max(times)
}

// Median returns the middle one of values by size, or the greater of the two in the middle. It returns
// 0 if there are none.
func Median[T ~int64 | float64](values []T) T {
	if len(values) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(values))[len(values)/2]
}
