package results

import (
	"slices"
	"time"
)

// Reentry reports what happens when a holder calls Lock again for the same lock.
type Reentry struct {
	Counted  bool  `json:"counted"`  // with Reentrant: granted with the same token, and only the last Unlock releases the lock
	Refused  bool  `json:"refused"`  // without Reentrant: Lock returned ErrDeadlock
	Requests int64 `json:"requests"` // requests sent by the second Lock and its Unlock; -1 if they cannot be counted
}

// NotCounted is the Reentry.Requests of a backend whose requests cannot be counted.
const NotCounted = -1

// Crash reports how long a waiter had to wait for a lock after the process that held it
// was killed (SIGKILL). It has one sample per killed process.
type Crash struct {
	TTL     time.Duration   `json:"ttl_ns"`
	Samples []time.Duration `json:"samples_ns"` // in ascending order

	Violations []string `json:"violations,omitempty"`
}

// Median returns the median of the samples.
func (c Crash) Median() time.Duration { return Median(c.Samples) }

// OfTTL returns the median as a fraction of the TTL.
func (c Crash) OfTTL() float64 { return float64(c.Median()) / float64(c.TTL) }

// Partition reports what happened to holders that were cut off from the servers, while a rival
// waited. Index i of both lists belongs to the same holder. Times count from the cut.
type Partition struct {
	TTL   time.Duration   `json:"ttl_ns"`
	Told  []time.Duration `json:"told_ns"`     // until the holder got the loss signal
	Rival []time.Duration `json:"rival_in_ns"` // until the rival got the lock

	Violations []string `json:"violations,omitempty"`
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

// Failover reports what happened to locks that a Redis primary granted and had not copied to
// its replica when it died. The lists say for how long each lock had two holders, in ascending
// order: from the grant to a rival by the promoted replica until the first holder got the loss
// signal.
//
// In Result.Restart, the holders have three of Redlock's five nodes, and one of those restarts without its
// data. Following holders then reach all nodes, and stranded ones still only those three.
//
// The plain recipe has one holder, which counts as stranded: it relies on its lock until the TTL is over.
type Failover struct {
	TTL       time.Duration   `json:"ttl_ns"`
	Following []time.Duration `json:"following_ns"` // holders that connect to the new primary
	Stranded  []time.Duration `json:"stranded_ns"`  // holders that do not

	// Pause is how long a new client waited for a free name, from the end of the promotion or restart. It is 0 in
	// reports of 0.5.0 and earlier.
	Pause time.Duration `json:"pause_ns,omitempty"`

	Violations []string `json:"violations,omitempty"`
}

// Worst returns the longest time with two holders.
func (f Failover) Worst() time.Duration {
	return Longest(slices.Concat(f.Following, f.Stranded))
}

// Forgotten returns the outcome of the fault in which a backend on Redis forgets locks, for distlock without a quarantine.
func (r *Result) Forgotten() Outcome[Failover] { return r.Failover.Or(r.Restart) }

// ByDefault is Forgotten for distlock with its defaults. Up to 0.5.0, they had no quarantine.
func (r *Result) ByDefault() Outcome[Failover] {
	if r.Quarantined.Ran && r.Quarantined.Value.Pause == 0 {
		return r.Forgotten()
	}
	return r.Quarantined
}

// Unprotected is Forgotten for the plain recipe, if the report has that.
func (r *Result) Unprotected() Outcome[Failover] { return r.Plain.Forgotten.Or(r.Forgotten()) }

// Recovery reports how long calls took after one server failed. Each list has one time
// per client, in ascending order, counted from the failure. Calls that returned an error
// were repeated.
type Recovery struct {
	Lost    int             `json:"lost"`        // held locks that were lost
	Renewal []time.Duration `json:"renewal_ns"`  // until a renewal succeeded, or the holder learned that the lock was lost
	Release []time.Duration `json:"release_ns"`  // until Unlock succeeded
	Handoff []time.Duration `json:"handoff_ns"`  // until a waiter got the lock that Unlock released
	Lock    []time.Duration `json:"new_lock_ns"` // until a client had connected and acquired a free lock

	Violations []string `json:"violations,omitempty"`
}

// Loss reports whether a client could still get a lock after servers were killed. First
// the largest minority is killed, then one more server.
type Loss struct {
	Servers  int           `json:"servers"`
	Minority int           `json:"minority"`  // number of servers killed first; 0 if there is only one server
	Majority int           `json:"majority"`  // number of servers killed in the end
	Granted  bool          `json:"granted"`   // a lock was granted without a majority of the servers
	Waited   time.Duration `json:"waited_ns"` // duration of the last call of Lock
	Error    string        `json:"error"`     // error of the last call of Lock

	Violations []string `json:"violations,omitempty"`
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
