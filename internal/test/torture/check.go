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
	kind   string // for the first three, internal/test/testrun/test.sh knows these words
	detail string
	cause  *fault // explains the finding; nil if nothing does
}

const (
	twoHolders    = "two holders at once"
	disorder      = "tokens out of order"
	lostUpdate    = "lost update"
	overLimit     = "more holders than the limit"
	tokenRepeated = "token repeated"
	neverShared   = "sharers never overlapped"
	takenAway     = "lock taken away before its deadline"
	jobRepeated   = "job after its mark"
	jobSkipped    = "job skipped without a mark"
	gaveUp        = "call gave up"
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
	for _, holds := range byName {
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

// checkOverlap returns a finding for each mode whose sharers have only taken turns. An exclusive lock would
// pass all other checks.
func (h *history) checkOverlap(end instant) (findings []finding) {
	for mode, most := range h.mostSharers() {
		if most < 2 {
			findings = append(findings, finding{at: end, kind: neverShared, detail: mode})
		}
	}
	return findings
}

func (c *checker) report(at instant, kind string, cause *fault, format string, args ...any) {
	c.findings = append(c.findings, finding{at, kind, fmt.Sprintf(format, args...), cause})
}

// voided returns a fault that has suspended a promise at some time between from and until, or nil.
func (c *checker) voided(p Promises, from, until instant) *fault {
	for _, f := range c.faults {
		if c.voids(f, p, from, until) {
			return f
		}
	}
	return nil
}

// voids gives a fault one more TTL, since a holder may not learn of it before its deadline.
func (c *checker) voids(f *fault, p Promises, from, until instant) bool {
	return f.Voids&p != 0 && f.From <= until && from <= f.Until.add(c.ttl)
}

func (c *checker) refusal(r *refusal) {
	var cause *fault
	for _, f := range c.faults {
		if c.voids(f, Retries, r.Called, r.At) && (f.Workers == nil || slices.Contains(f.Workers, r.Worker)) {
			cause = f
		}
	}
	c.report(r.At, gaveUp, cause, "%s by %s: %s", r.Name, r.Worker, r.Err)
}

// The following checks get the valid holds of one name, in the order of their grants.

func (c *checker) exclusion(holds []*hold) {
	for h, holders := range grants(holds) {
		rival := slices.IndexFunc(holders, func(other *hold) bool { return !h.shared() || other.Limit != h.Limit })
		switch {
		case rival >= 0:
			c.report(h.From, twoHolders, c.voided(Exclusion, h.From, h.From), "%v and %v", holders[rival], h)
		case h.shared() && len(holders) >= h.Limit:
			c.report(h.From, overLimit, c.voided(Exclusion, h.From, h.From), "%v and %v", holders, h)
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
			c.report(h.From, tokenRepeated, c.voided(Tokens, owner.From, h.From), "%v after %v", h, owner)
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
	cause := c.voided(Tokens, earlier.From, h.From)
	// Without exclusion, the order of two holders is not that of their grants if a reply is late, or
	// if hand-offs go on after a loss.
	if cause == nil && (h.Called < earlier.From || h.handedOff()) {
		cause = c.voided(Exclusion, h.From, h.From)
	}
	return cause
}

func (c *checker) marks(holds []*hold) {
	var marked *hold
	for _, h := range holds {
		if marked != nil {
			c.report(h.From, jobRepeated, c.voided(Data, marked.From, h.From), "%v after %v", h, marked)
		}
		if h.Marked {
			marked = h
		}
	}
}

// losses finds locks that the server has given up while their holders still relied on them.
func (c *checker) losses(holds []*hold) {
	for _, h := range holds {
		if h.Loss == distlock.ReasonRevoked.String() {
			c.report(h.Until, takenAway, c.voided(Data, h.Called, h.Until), "%v", h)
		}
	}
}
