package torture

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"time"

	"example.com/distlock"
)

// A finding is a broken promise.
type finding struct {
	at     instant
	kind   string
	detail string
	cause  *fault // explains the finding; nil if nothing does
}

const (
	twoHolders     = "two holders at once"
	disorder       = "tokens out of order"
	lostUpdate     = "lost update"
	overLimit      = "more holders than the limit"
	tokenRepeated  = "token repeated"
	neverShared    = "sharers never overlapped"
	takenAway      = "lock taken away before its deadline"
	lateSignal     = "context outlived its deadline"
	jobRepeated    = "job after its mark"
	jobSkipped     = "job skipped without a mark"
	periodMissed   = "period neither done nor reported"
	periodNotRun   = "period done without a successful run"
	periodRepeated = "period run after its mark"
	gaveUp         = "call gave up"
)

func (f finding) String() string { return f.kind + ": " + f.detail }

// A checker compares a history with the promises.
type checker struct {
	*history
	ttl      time.Duration
	findings []finding
}

// check returns the findings of a history, the earliest first. It leaves the registers to
// checkRegisters, which is too slow for a whole run.
func (h *history) check(ttl time.Duration) []finding {
	c := &checker{history: h, ttl: ttl}
	byName := h.byName()
	for name, holds := range byName {
		c.periods(name, holds)
		valid := validHolds(holds)
		c.exclusion(valid)
		c.tokens(valid)
		c.marks(valid)
		c.losses(valid)
	}
	for _, s := range h.skips {
		if !slices.ContainsFunc(byName[s.Name], func(h *hold) bool { return h.Finished && h.From < s.At }) {
			c.report(s.At, jobSkipped, nil, "%s by %s", s.Name, s.Worker)
		}
	}
	for _, r := range h.refusals {
		c.refusal(r)
	}
	slices.SortFunc(c.findings, func(a, b finding) int { return cmp.Compare(a.at, b.at) })
	return c.findings
}

// byName returns the holds of each name, in the order of their grants.
func (h *history) byName() map[string][]*hold {
	byName := map[string][]*hold{}
	for _, h := range h.holds {
		byName[h.Name] = append(byName[h.Name], h)
	}
	for _, holds := range byName {
		slices.SortFunc(holds, func(a, b *hold) int { return cmp.Compare(a.From, b.From) })
	}
	return byName
}

func validHolds(holds []*hold) []*hold {
	return slices.DeleteFunc(slices.Clone(holds), func(h *hold) bool { return !h.valid() })
}

// grants yields each of the valid, ordered holds of a name, with the earlier ones that last beyond its grant.
func grants(holds []*hold) iter.Seq2[*hold, []*hold] {
	return func(yield func(*hold, []*hold) bool) {
		var holders []*hold
		for _, h := range holds {
			holders = slices.DeleteFunc(holders, func(other *hold) bool { return other.Until <= h.From })
			if !yield(h, holders) {
				return
			}
			holders = append(holders, h)
		}
	}
}

// mostSharers returns, for each mode, the largest number of sharers that have held a name at once.
func (h *history) mostSharers() map[string]int {
	most := map[string]int{}
	for _, holds := range h.byName() {
		sharers := slices.DeleteFunc(validHolds(holds), func(h *hold) bool { return !h.shared() })
		for h, holders := range grants(sharers) {
			most[h.mode()] = max(most[h.mode()], len(holders)+1)
		}
	}
	return most
}

// chancesToOverlap counts, for each mode, the sharers that had time to join the sharer before them. The gap between
// two holds shows how long a grant took at that moment. The second sharer must have waited during the first hold for
// more than twice that time. The length of its call is no measure, since an exclusive lock makes calls long too.
func (h *history) chancesToOverlap() map[string]int {
	chances := map[string]int{}
	for _, holds := range h.byName() {
		holds = validHolds(holds)
		for i := 1; i < len(holds); i++ {
			first, second := holds[i-1], holds[i]
			waited, gap := first.Until-max(first.From, second.Called), second.From-first.Until
			if !second.excludes(first) && waited > 2*gap {
				chances[second.mode()]++
			}
		}
	}
	return chances
}

// checkOverlap returns a finding for each mode whose sharers have only taken turns, despite enough chances to
// overlap. An exclusive lock would pass all other checks.
func (h *history) checkOverlap(end instant) (findings []finding) {
	const enough = 10 // a few slow replies may arrive just after a release
	chances := h.chancesToOverlap()
	for mode, most := range h.mostSharers() {
		if most < 2 && chances[mode] >= enough {
			findings = append(findings, finding{at: end, kind: neverShared, detail: mode})
		}
	}
	return findings
}

// checkUsualSignal returns a finding if most contexts have outlived their deadlines by more than a hundredth of the
// TTL. A slewed clock leaves little more of the safety margin. A busy machine can do that to a few, so a single
// context has until overdueLimit.
func (h *history) checkUsualSignal(ttl time.Duration, end instant) []finding {
	const enough = 30 // more than one worker loses at once
	limit, late, all := ttl/100+2*time.Millisecond, 0, 0
	for _, h := range h.holds {
		if h.timedOut() {
			if all++; h.Overdue > limit {
				late++
			}
		}
	}
	if late < enough || late <= all/2 {
		return nil
	}
	return []finding{{at: end, kind: lateSignal, detail: fmt.Sprintf("%d of %d, by more than %v", late, all, limit)}}
}

func (c *checker) report(at instant, kind string, cause *fault, format string, args ...any) {
	c.findings = append(c.findings, finding{at, kind, fmt.Sprintf(format, args...), cause})
}

// cause returns the first fault that explains a finding, or nil.
func (c *checker) cause(explains func(*fault) bool) *fault {
	if i := slices.IndexFunc(c.faults, explains); i >= 0 {
		return c.faults[i]
	}
	return nil
}

// affects reports whether f has suspended a promise for h, which was then requested or held.
func (c *checker) affects(f *fault, p Promises, h *hold) bool {
	return f.voids(p, h.Name) && f.during(h.requested(c.ttl), h.Until)
}

// conflictCause returns a fault that explains why the grant h conflicts with an earlier one, or nil. The fault
// must affect one of the two. It counts for one more TTL, since a holder may not learn of it before its deadline.
func (c *checker) conflictCause(p Promises, earlier, h *hold) *fault {
	return c.cause(func(f *fault) bool {
		return f.during(h.From.add(-c.ttl), h.From) && (c.affects(f, p, earlier) || c.affects(f, p, h))
	})
}

// crowdCause returns a fault that explains why h was granted beside these holders, or nil. At most room of
// them may be left without an explanation.
func (c *checker) crowdCause(holders []*hold, room int, h *hold) (cause *fault) {
	for _, other := range holders {
		if f := c.conflictCause(Exclusion, other, h); f != nil {
			cause = f
		} else if f := c.revivalCause(other, h); f != nil {
			cause = f
		} else if room--; room < 0 {
			return nil
		}
	}
	return cause
}

// revivalCause returns a fault that explains why a detached lock was extended after its ForceUnlock had let h in,
// or nil. A server that loses both writes has the detached lock again.
func (c *checker) revivalCause(detached, h *hold) *fault {
	if detached.Forced == 0 || h.From < detached.Forced {
		return nil
	}
	return c.cause(func(f *fault) bool { return f.voids(Data, h.Name) && f.during(detached.Forced, detached.Until) })
}

func (c *checker) refusal(r *refusal) {
	cause := c.cause(func(f *fault) bool {
		return f.Voids&Retries != 0 && f.during(r.Called.add(-c.ttl), r.At) && (f.Workers == nil || slices.Contains(f.Workers, r.Worker))
	})
	c.report(r.At, gaveUp, cause, "%s by %s: %s", r.Name, r.Worker, r.Err)
}

// The following checks get the valid holds of one name, in the order of their grants.

func (c *checker) exclusion(holds []*hold) {
	for h, holders := range grants(holds) {
		rivals := slices.DeleteFunc(slices.Clone(holders), func(other *hold) bool { return !h.excludes(other) })
		switch {
		case len(rivals) > 0:
			c.report(h.From, twoHolders, c.crowdCause(rivals, 0, h), "%v and %v", rivals, h)
		case h.shared() && len(holders) >= h.Limit:
			c.report(h.From, overLimit, c.crowdCause(holders, h.Limit-1, h), "%v and %v", holders, h)
		}
	}
}

// tokens compares an exclusive holder with all holders before it, and a sharer with the exclusive ones.
func (c *checker) tokens(holds []*hold) {
	var highest, highestExclusive *hold
	owners := map[distlock.Token]*hold{}
	for _, h := range holds {
		floor := highest
		if h.shared() {
			floor = highestExclusive
		}
		if owner := owners[h.Token]; owner != nil {
			c.report(h.From, tokenRepeated, c.conflictCause(Tokens, owner, h), "%v after %v", h, owner)
		} else if floor != nil && h.Token < floor.Token {
			c.report(h.From, disorder, c.disorderCause(floor, h), "%v after %v", h, floor)
		}
		owners[h.Token], highest = h, higher(highest, h)
		if !h.shared() {
			highestExclusive = higher(highestExclusive, h)
		}
	}
}

// higher returns the hold with the larger token. earlier may be nil.
func higher(earlier, h *hold) *hold {
	if earlier == nil || h.Token > earlier.Token {
		return h
	}
	return earlier
}

// disorderCause returns the fault that explains why h has a smaller token than an earlier hold, or nil.
func (c *checker) disorderCause(earlier, h *hold) *fault {
	cause := c.conflictCause(Tokens, earlier, h)
	// Without exclusion, the order of two holders is not that of their grants if a reply is late, or
	// if hand-offs go on after a loss.
	if cause == nil && (h.Called < earlier.From || h.handedOff()) {
		cause = c.conflictCause(Exclusion, earlier, h)
	}
	return cause
}

func (c *checker) marks(holds []*hold) {
	var marked *hold
	for _, h := range holds {
		if marked != nil {
			cause := c.cause(func(f *fault) bool { return f.voids(Data, h.Name) && f.during(marked.requested(c.ttl), h.From) })
			c.report(h.From, jobRepeated, cause, "%v after %v", h, marked)
		}
		if h.Marked {
			marked = h
		}
	}
}

// losses finds locks that the server has given up while their holders still relied on them, and
// holders that were told too late. No fault explains the latter.
func (c *checker) losses(holds []*hold) {
	for _, h := range holds {
		if h.Loss == distlock.ReasonRevoked.String() {
			c.report(h.Until, takenAway, c.cause(func(f *fault) bool { return c.affects(f, Data, h) }), "%v", h)
		}
		if h.timedOut() && h.Overdue >= overdueLimit {
			c.report(h.Until, lateSignal, nil, "by %v or more: %v", h.Overdue, h)
		}
	}
}
