package torture

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// A Report adds up the figures of runs that follow each other. The zero value is empty.
type Report struct {
	runs, rounds int
	elapsed      time.Duration
	recovery     time.Duration // the longest
	slowest      string        // its deployment and round
	overdue      time.Duration // the longest

	extended, forced                              int // of the detached locks
	handOffs, refusedWrites, marks, skips         int
	calls, losses, faults, explained, unexplained tally

	shared, mostSharers tally // by mode
	outcomes            tally // of Repeat
}

func (r *Report) addRound(deployment string, round int, recovery time.Duration) {
	if r.rounds++; recovery > r.recovery {
		r.recovery, r.slowest = recovery, fmt.Sprint(deployment, ", round ", round)
	}
}

func (r *Report) add(h *history, findings []finding, elapsed time.Duration) {
	r.runs++
	r.elapsed += elapsed
	r.skips += len(h.skips)
	for _, h := range h.holds {
		r.calls.add(h.Call)
		if h.Loss != "" {
			r.losses.add(h.Loss)
		}
		if h.timedOut() {
			r.overdue = max(r.overdue, h.Overdue)
		}
		if h.handedOff() {
			r.handOffs++
		}
		if h.shared() {
			r.shared.add(h.mode())
		} else if h.Update == nil || h.Update.Refused {
			r.refusedWrites++
		}
		if h.Extended != 0 {
			r.extended++
		}
		if h.Forced != 0 {
			r.forced++
		}
		if h.Marked {
			r.marks++
		}
	}
	for _, o := range h.outcomes {
		if o.Done {
			r.outcomes.add("done")
		} else {
			r.outcomes.add("skipped")
		}
	}
	most := h.mostSharers()
	for mode, n := range r.mostSharers {
		most[mode] = max(most[mode], n)
	}
	r.mostSharers = most
	for _, f := range h.faults {
		r.faults.add(f.Kind)
	}
	for _, f := range findings {
		if f.cause == nil {
			r.unexplained.add(f.kind)
		} else {
			r.explained.add(f.kind + " after " + f.cause.Kind)
		}
	}
}

func (r *Report) String() string {
	return fmt.Sprintf(`  deployments  %d, in %d rounds and %v
  grants       %v
  shared       %v; most at once: %s
  hand-offs    %d
  detached     %d extended, %d released
  jobs         %d marked, %d found done
  periods      %v
  losses       %v
  loss signal  at most %v of running time after the deadline
  fence        %d updates refused
  faults       %v
  recovery     at most %.1f s (%s)
  explained    %v
  unexplained  %v
`, r.runs, r.rounds, r.elapsed.Round(time.Second), r.calls, r.shared, cmp.Or(r.mostSharers.list(), "none"),
		r.handOffs, r.extended, r.forced, r.marks, r.skips, r.outcomes, r.losses, r.overdue, r.refusedWrites, r.faults, r.recovery.Seconds(), cmp.Or(r.slowest, "no round"), r.explained, r.unexplained)
}

// A tally counts things by kind. The zero value is empty.
type tally map[string]int

func (t *tally) add(kind string) {
	if *t == nil {
		*t = tally{}
	}
	(*t)[kind]++
}

func (t tally) String() string {
	if len(t) == 0 {
		return "0"
	}
	var sum int
	for _, n := range t {
		sum += n
	}
	return fmt.Sprintf("%d: %s", sum, t.list())
}

func (t tally) list() string {
	var parts []string
	for _, kind := range slices.Sorted(maps.Keys(t)) {
		parts = append(parts, fmt.Sprintf("%s %d", kind, t[kind]))
	}
	return strings.Join(parts, ", ")
}

// timeline counts the unexplained findings of a history. Then it lists its phases, faults, losses and
// findings in their order.
func timeline(title string, h *history, findings []finding) []byte {
	type line struct {
		at   instant
		text string
	}
	var lines []line
	var found tally
	for _, p := range h.phases {
		lines = append(lines, line{p.At, fmt.Sprintf("== round %d: %s", p.Round, p.Name)})
	}
	for _, f := range h.faults {
		lines = append(lines, line{f.From, "begin  " + f.String()}, line{f.Until, "end    " + f.String()})
	}
	for _, h := range h.holds {
		if h.Loss != "" {
			lines = append(lines, line{max(h.From, h.Until), "loss   " + h.String()})
		}
	}
	for _, f := range findings {
		if f.cause == nil {
			found.add(f.kind)
			lines = append(lines, line{f.at, "FOUND  " + f.String()})
		} else {
			lines = append(lines, line{f.at, fmt.Sprintf("due to %s: %v", f.cause.Kind, f)})
		}
	}
	slices.SortStableFunc(lines, func(a, b line) int { return cmp.Compare(a.at, b.at) })
	text := bytes.NewBufferString(fmt.Sprintf("%s\nunexplained: %v\n\n", title, found))
	for _, l := range lines {
		fmt.Fprintf(text, "%12v  %s\n", l.at, l.text)
	}
	return text.Bytes()
}
