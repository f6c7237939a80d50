package torture

import (
	"fmt"
	"strings"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/share"
)

// An instant is the time since the start of a run, by the monotonic clock that all processes share.
type instant time.Duration

func (i instant) add(d time.Duration) instant { return i + instant(d) }

func (i instant) String() string { return fmt.Sprintf("%.6f", time.Duration(i).Seconds()) }

// An entry is a line of history.jsonl. One of its fields is set.
type entry struct {
	Hold    *hold    `json:",omitempty"`
	Skip    *skip    `json:",omitempty"`
	Outcome *outcome `json:",omitempty"`
	Refusal *refusal `json:",omitempty"`
	Fault   *fault   `json:",omitempty"`
	Phase   *phase   `json:",omitempty"`
	Rested  string   `json:",omitempty"` // all calls of this worker have returned
}

// A phase is the beginning of a part of a round.
type phase struct {
	Round int
	Name  string
	At    instant
}

// A hold is one grant of a lock. A worker may be killed at any time, so it writes the hold again
// with each change. The last version counts.
type hold struct {
	ID     string
	Worker string
	Call   string // Lock, TryLock, DoAll, Once, Repeat or Lead
	Name   string
	Limit  int `json:",omitempty"` // of a sharer: that of WithLimit, or share.Unlimited for Shared
	Token  distlock.Token

	// The worker may rely on the lock from From to Until. Until is the lock's last ValidUntil, or the
	// end of the work if that is earlier. So the promise to a worker outlasts its freeze or death.
	Called, From, Until instant

	// Overdue is how long the context of a lost lock has outlived its deadline, while the worker was running.
	Overdue time.Duration `json:",omitempty"`

	Loss   string  `json:",omitempty"` // its distlock.Reason
	Update *update `json:",omitempty"`

	Finished bool   `json:",omitempty"` // the job of Once or Repeat has returned nil, under Repeat before its context ended
	Marked   bool   `json:",omitempty"` // Once has returned nil too
	Period   period `json:",omitempty"` // for which Repeat has called the job

	// A detached lock passes to another worker, which writes the later versions. Extend keeps the token only if
	// nobody has held the lock in between, so each success moves Until, even one that comes after it.
	Keeper   string  `json:",omitempty"`
	Extended instant `json:",omitempty"` // the last call of Extend that has succeeded
	Forced   instant `json:",omitempty"` // the call of ForceUnlock
}

// valid reports whether the worker has seen the lock held. It may have been frozen until the loss.
func (h *hold) valid() bool { return h.Until > h.From }

func (h *hold) shared() bool { return h.Limit > 0 }

// mode returns the option with which a sharer has asked for the lock.
func (h *hold) mode() string {
	if h.Limit == share.Unlimited {
		return "Shared"
	}
	return fmt.Sprintf("WithLimit(%d)", h.Limit)
}

// handedOff reads the low bits of the token, which count hand-offs.
func (h *hold) handedOff() bool { return h.Token%32 != 0 }

// requested returns the earliest time at which the server may have granted the lease of h. After a hand-off,
// that is the lease of an earlier call, whose reply may have taken up to a TTL.
func (h *hold) requested(ttl time.Duration) instant {
	if h.handedOff() {
		return min(h.Called, h.From.add(-ttl))
	}
	return h.Called
}

// excludes reports whether h and other must not hold their lock together.
func (h *hold) excludes(other *hold) bool { return !h.shared() || other.Limit != h.Limit }

// timedOut reports whether the worker has held the lock until its deadline.
func (h *hold) timedOut() bool {
	return h.valid() && (h.Loss == distlock.ReasonExpired.String() || h.Loss == distlock.ReasonMaxHold.String())
}

func (h *hold) String() string {
	text := fmt.Sprintf("%s (%s of %s at %v, token %v, held from %v to %v", h.ID, h.Call, h.Name, h.Called, h.Token, h.From, h.Until)
	if h.shared() {
		text += ", " + h.mode()
	}
	if h.Forced != 0 {
		text += fmt.Sprintf(", released by %s at %v", h.Keeper, h.Forced)
	}
	if h.Extended != 0 {
		text += fmt.Sprintf(", last extended by %s at %v", h.Keeper, h.Extended)
	}
	if h.Loss != "" {
		text += ", lost: " + h.Loss
	}
	return text + ")"
}

// An update reads a fenced register, and later writes the hold's ID to it.
type update struct {
	Register string
	Read     string
	Returned instant `json:",omitempty"` // from the write; 0 if the worker has not got that far
	Refused  bool    `json:",omitempty"`
}

// A skip is a call of Once that has found its job done.
type skip struct {
	Worker, Name string
	At           instant
}

// periodLength is that of the job of Repeat. To skip a period takes several requests, so with a shorter one the job
// would fall behind on a server that the workers keep busy.
const periodLength = 3 * time.Second

// A period of Repeat is named by its number since 1970.
type period int64

func periodAt(t time.Time) period { return period(t.UnixNano() / periodLength.Nanoseconds()) }

// String returns the end of the name of the period's mark.
func (p period) String() string {
	return time.Unix(0, int64(p)*periodLength.Nanoseconds()).UTC().Format(time.RFC3339)
}

// An outcome is an event with which Repeat reports periods as done or as skipped.
type outcome struct {
	Worker, Name string // the name is that of the job
	First, Last  period // they differ only for the skips after a long outage
	Done         bool
	At           instant
}

// A refusal is an error of a call that could still have waited.
type refusal struct {
	Worker, Name, Err string
	Called, At        instant
}

// A fault is a step of the schedule. It lasts until the servers have recovered from it.
type fault struct {
	Kind, Detail string
	From, Until  instant
	Voids        Promises
	Workers      []string `json:",omitempty"` // for which Retries are void; all if it is empty

	names func(string) bool // for which the other promises are void; all if it is nil
}

// voids reports whether f suspends a promise for a name.
func (f *fault) voids(p Promises, name string) bool {
	return f.Voids&p != 0 && (f.names == nil || f.names(name))
}

// during reports whether f was in effect at some time between from and until.
func (f *fault) during(from, until instant) bool { return f.From <= until && from <= f.Until }

func (f *fault) String() string {
	text := strings.TrimSpace(f.Kind + " " + f.Detail)
	if f.Voids != 0 {
		text += fmt.Sprintf(" [voids %v]", f.Voids)
	}
	return text
}

// Promises is a set of promises. docs/reference/guarantees.md says which faults suspend which.
type Promises uint8

// The promises that a fault can suspend.
const (
	Exclusion Promises = 1 << iota // a lock has one holder at a time, or sharers up to its limit
	Tokens                         // tokens rise from holder to holder
	Data                           // the servers keep locks and marks until they expire
	Retries                        // a call that may wait does not give up
)

func (p Promises) String() string {
	var names []string
	for i, name := range []string{"exclusion", "tokens", "data", "retries"} {
		if p&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

// A history is what has happened in a run, or in one of its rounds.
type history struct {
	holds    map[string]*hold // by ID
	skips    []*skip
	outcomes []*outcome
	refusals []*refusal
	faults   []*fault
	phases   []*phase
}

func (h *history) add(e entry) {
	switch {
	case e.Hold != nil:
		if h.holds == nil {
			h.holds = map[string]*hold{}
		}
		// The entries of a keeper can overtake those of the worker that has detached the lock.
		if old := h.holds[e.Hold.ID]; old == nil || old.Keeper == "" || e.Hold.Keeper != "" {
			h.holds[e.Hold.ID] = e.Hold
		}
	case e.Skip != nil:
		h.skips = append(h.skips, e.Skip)
	case e.Outcome != nil:
		h.outcomes = append(h.outcomes, e.Outcome)
	case e.Refusal != nil:
		h.refusals = append(h.refusals, e.Refusal)
	case e.Fault != nil:
		h.faults = append(h.faults, e.Fault)
	case e.Phase != nil:
		h.phases = append(h.phases, e.Phase)
	}
}
