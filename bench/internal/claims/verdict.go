package claims

import (
	"fmt"
	"math"
	"slices"

	"example.com/distlock/bench/internal/results"
)

// A span is a claimed range. If the claim is "at least Lo", Hi is infinity.
type span struct{ Lo, Hi float64 }

var infinity = math.Inf(1)

const (
	widen = 2.0 // widens a claimed range at both ends, since the author's machines were different
	edge  = 0.2 // a result this close to a limit is borderline: the next run may be on the other side
)

// judge compares v with a claimed range. It first widens the range by a factor of two at
// both ends. The verdict is Borderline if v is within 20 % of a limit of the widened range.
// Otherwise it is Reproduced inside that range, and Differs outside. how compares v with
// the claimed range itself.
func (s span) judge(v float64) (verdict results.Verdict, how string) {
	lo, hi := s.Lo/widen, s.Hi*widen
	switch {
	case near(v, lo) || near(v, hi):
		verdict = results.Borderline
	case v < lo || v > hi:
		verdict = results.Differs
	default:
		verdict = results.Reproduced
	}
	switch {
	case v < s.Lo:
		how = "lower than claimed by a factor of " + factor(s.Lo/v)
	case v > s.Hi:
		how = "higher than claimed by a factor of " + factor(v/s.Hi)
	default:
		how = "within the claimed range"
	}
	return verdict, how
}

// The directions of results outside a claimed range.
const (
	faster = "faster"
	slower = "slower"
)

// latency judges a duration: a lower v is faster.
func (s span) latency(v float64) (c results.Cell, how string) {
	c.Verdict, how = s.judge(v)
	if c.Verdict == results.Differs {
		c.Direction = faster
		if v > s.Hi {
			c.Direction = slower
		}
	}
	return c, how
}

func near(v, boundary float64) bool {
	return boundary > 0 && !math.IsInf(boundary, 1) && math.Abs(v-boundary) <= edge*boundary
}

// factor formats a ratio of at least 1: "1.4", "31".
func factor(r float64) string {
	if r < 10 {
		return fmt.Sprintf("%.1f", r)
	}
	return fmt.Sprintf("%.0f", r)
}

// verdictOn returns the verdict on a claim that is no range.
func verdictOn(holds, borderline bool) results.Verdict {
	switch {
	case borderline:
		return results.Borderline
	case holds:
		return results.Reproduced
	}
	return results.Differs
}

// marks has the verdicts that judge a claim, and their signs.
var marks = map[results.Verdict]string{results.Reproduced: "✓", results.Differs: "✗", results.Borderline: "≈", results.DependsOnLoad: "↕"}

// overall returns the verdict on a claim that was judged under several loads.
func overall(verdicts ...results.Verdict) results.Verdict {
	holds := slices.Contains(verdicts, results.Reproduced)
	if holds && slices.Contains(verdicts, results.Differs) {
		return results.DependsOnLoad
	}
	return verdictOn(holds, slices.Contains(verdicts, results.Borderline))
}
