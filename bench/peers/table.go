package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/markdown"
)

// A result is a finished row.
type result struct {
	backend string
	row
	scores []*score
}

// A score is the result of one contestant in one row.
type score struct {
	contestant string
	turns      []turn
	err        error // if not nil, turns has no meaning
}

func (s *score) cycles() float64    { return median(s.all(speed)) }
func (s *score) p99() time.Duration { return s.time(func(t turn) time.Duration { return t.p99 }) }

func (s *score) time(of func(turn) time.Duration) time.Duration {
	return time.Duration(median(s.all(func(t turn) float64 { return float64(of(t)) })))
}

// all returns one value of each turn.
func (s *score) all(value func(turn) float64) []float64 {
	var all []float64
	for _, t := range s.turns {
		all = append(all, value(t))
	}
	return all
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

// best returns the contestant with the highest merit that has not failed and that choose accepts, or nil if there is none.
func (r result) best(merit func(turn) float64, choose func(contestant string) bool) *score {
	var best *score
	for _, s := range r.scores {
		if s.err == nil && choose(s.contestant) && (best == nil || median(s.all(merit)) > median(best.all(merit))) {
			best = s
		}
	}
	return best
}

func speed(t turn) float64 { return t.cycles }

func (r result) fastest(choose func(contestant string) bool) *score { return r.best(speed, choose) }

// ratios divides a value of s by that of other, for each round.
func (s *score) ratios(other *score, value func(turn) float64) []float64 {
	var all []float64
	for i, t := range s.turns {
		all = append(all, value(t)/value(other.turns[i]))
	}
	return all
}

// withRange formats the median, the smallest and the largest of some ratios.
func withRange(ratios []float64) string {
	return fmt.Sprintf("%.2f (%.2f–%.2f)", median(ratios), slices.Min(ratios), slices.Max(ratios))
}

const intro = `
raw, best peer, distlock: locks per second, each with its Lock and Unlock. raw is the
bare commands of the server, without renewal or waiting. best peer is the fastest other library.
p99: 99th percentile of the time to lock. ratio: locks/s of distlock divided by those of the other
contestant in the same round. CPU: time per lock of this process, and of all servers together. new
holder: share of the grants in which the lock passed to another goroutine. allocations: per lock in
this process; with new names, about five of them make the name and its mutex. All values are medians
of the rounds.

`

const priceOfFairness = `
The price of fairness on Redis: with its queue, distlock makes %.0f %% fewer locks/s than with waiters
that poll. The textbook claims 30 to 50 %%. p99 is %s with the queue, and %s without.
`

// render returns the results as Markdown that is readable in a terminal.
func render(results []result) string {
	var services, loops []result
	for _, r := range results {
		if r.isService() {
			services = append(services, r)
		} else {
			loops = append(loops, r)
		}
	}
	var parts []string
	if len(services) > 0 {
		parts = append(parts, renderServices(services))
	}
	if len(loops) > 0 {
		parts = append(parts, renderLoops(loops))
	}
	return strings.Join(parts, "\n")
}

func renderLoops(results []result) string {
	goals := [][]string{{"workload", "raw", "best peer", "distlock", "p99 peer", "p99", "ratio", "goal", "reached"}}
	details := [][]string{{"workload", "contestant", "locks/s", "p99", "client CPU", "server CPU", "ratio (smallest–largest)", "new holder", "allocations"}}
	price := ""
	for _, r := range results {
		goals = append(goals, r.summary())
		own := r.fastest(isDistlock)
		for _, s := range r.scores {
			cells := []string{title(r.backend, r.row), s.contestant, "failed", none, none, none, none, none, none}
			if s.err == nil {
				cells[2], cells[3] = number(s.cycles()), short(s.p99())
				cells[4] = short(s.time(func(t turn) time.Duration { return t.clientCPU }))
				cells[5] = short(s.time(func(t turn) time.Duration { return t.serverCPU }))
				cells[8] = number(median(s.all(func(t turn) float64 { return t.allocs })))
			}
			if s.err == nil && r.contended() {
				cells[7] = fmt.Sprintf("%.0f %%", 100*median(s.all(func(t turn) float64 { return t.passed })))
			}
			if s.err == nil && own != nil && own != s {
				ratios := own.ratios(s, speed)
				cells[6] = withRange(ratios)
				if s.contestant == unfairName {
					price = fmt.Sprintf(priceOfFairness, 100*(1-median(ratios)), short(own.p99()), short(s.p99()))
				}
			}
			details = append(details, cells)
		}
	}
	return markdown.Table(goals) + price + intro + markdown.Table(details)
}

const none = "–"

func isDistlock(contestant string) bool { return contestant == distlockName }

func isOwn(contestant string) bool { return strings.HasPrefix(contestant, distlockName) }

func isOtherLibrary(contestant string) bool {
	return !isOwn(contestant) && contestant != rawName && contestant != noLockName
}

func title(backend string, r row) string { return backend + ", " + r.name }

// summary returns the row of the first table.
func (r result) summary() []string {
	own := r.fastest(isDistlock)
	raw := r.fastest(func(c string) bool { return c == rawName })
	peer := r.fastest(isOtherLibrary)
	other := peer
	if r.goal.than != "" {
		other = r.fastest(func(c string) bool { return c == r.goal.than })
	}
	cells := []string{title(r.backend, r.row), none, none, none, none, none, none, none, none}
	if raw != nil {
		cells[1] = number(raw.cycles())
	}
	if peer != nil {
		cells[2], cells[4] = number(peer.cycles())+" "+peer.contestant, short(peer.p99())
	}
	if own != nil {
		cells[3], cells[5] = number(own.cycles()), short(own.p99())
	}
	if r.goal.times > 0 {
		cells[7] = fmt.Sprintf("≥ %v × %s", r.goal.times, cmp.Or(r.goal.than, "best"))
	}
	if r.goal.p99 > 0 {
		cells[7] += fmt.Sprintf(", p99 ≤ %d ms", r.goal.p99.Milliseconds())
	}
	if r.goal.lowestP99 {
		cells[7] += ", lowest p99"
	}
	if own == nil || other == nil {
		return cells
	}
	ratio := median(own.ratios(other, speed))
	cells[6] = fmt.Sprintf("%.2f × %s", ratio, other.contestant)
	if r.goal.times > 0 {
		cells[8] = "no"
		if ratio >= r.goal.times && r.quickEnough(own.p99()) {
			cells[8] = "yes"
		}
	}
	return cells
}

// quickEnough reports whether distlock's p99 meets the goal.
func (r result) quickEnough(p99 time.Duration) bool {
	beaten := slices.ContainsFunc(r.scores, func(s *score) bool { return s.err == nil && !isOwn(s.contestant) && s.p99() < p99 })
	return (r.goal.p99 == 0 || p99 <= r.goal.p99) && (!r.goal.lowestP99 || !beaten)
}

// number formats a rate without decimals.
func number(f float64) string { return format.Thousands(int(math.Round(f))) }

// short formats a duration with three digits.
func short(d time.Duration) string {
	switch {
	case d == 0:
		return "–"
	case d < 100*time.Microsecond:
		return fmt.Sprintf("%.1f µs", float64(d)/1e3)
	case d < time.Millisecond:
		return fmt.Sprintf("%d µs", d.Microseconds())
	case d < 100*time.Millisecond:
		return fmt.Sprintf("%.1f ms", float64(d)/1e6)
	}
	return fmt.Sprintf("%d ms", d.Milliseconds())
}
