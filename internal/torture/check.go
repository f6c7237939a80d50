package torture

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"example.com/distlock"
)

// A finding is a broken promise.
type finding struct {
	at     instant
	kind   string // for the first three, internal/testrun/test.sh knows these words
	detail string
	cause  *fault // explains the finding; nil if nothing does
}

const (
	twoHolders  = "two holders at once"
	disorder    = "tokens out of order"
	lostUpdate  = "lost update"
	takenAway   = "lock taken away before its deadline"
	jobRepeated = "job after its mark"
	jobSkipped  = "job skipped without a mark"
	gaveUp      = "call gave up"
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
	byName := map[string][]*hold{}
	for _, h := range h.holds {
		byName[h.Name] = append(byName[h.Name], h)
	}
	for _, holds := range byName {
		slices.SortFunc(holds, func(a, b *hold) int { return cmp.Compare(a.From, b.From) })
		valid := slices.DeleteFunc(slices.Clone(holds), func(h *hold) bool { return !h.valid() })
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
	var longest *hold
	for _, h := range holds {
		if longest != nil && h.From < longest.Until {
			c.report(h.From, twoHolders, c.voided(Exclusion, h.From, h.From), "%v and %v", longest, h)
		}
		if longest == nil || h.Until > longest.Until {
			longest = h
		}
	}
}

func (c *checker) tokens(holds []*hold) {
	var highest *hold
	for _, h := range holds {
		if highest == nil || h.Token > highest.Token {
			highest = h
			continue
		}
		cause := c.voided(Tokens, highest.From, h.From)
		// Without exclusion, the order of two holders is not that of their grants if a reply is late, or
		// if hand-offs go on after a loss.
		if cause == nil && h.Token != highest.Token && (h.Called < highest.From || h.handedOff()) {
			cause = c.voided(Exclusion, h.From, h.From)
		}
		c.report(h.From, disorder, cause, "%v after %v", h, highest)
	}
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
