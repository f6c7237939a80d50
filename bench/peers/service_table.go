package main

import (
	"fmt"
	"slices"
	"time"
)

const serviceIntro = `
A service has four processes. Its calls arrive at random, lock a new name, and work for 2 ms. CPU: time per call of
these processes, and of all servers together. It includes what the service costs with no lock. ratio: the CPU time of
distlock divided by that of the other contestant in the same round. latency: time to lock and unlock. All values are
medians of the rounds.

`

func (t turn) cpu() time.Duration { return t.clientCPU + t.serverCPU }

func (s *score) p50() time.Duration { return s.time(func(t turn) time.Duration { return t.p50 }) }

// cpuRatios returns how many times the CPU time of other s has needed in each round.
func (s *score) cpuRatios(other *score) []float64 {
	var all []float64
	for i, t := range s.turns {
		all = append(all, float64(t.cpu())/float64(other.turns[i].cpu()))
	}
	return all
}

// cheapest is like fastest, but returns the contestant that needs the least CPU time.
func (r result) cheapest(choose func(contestant string) bool) *score {
	var best *score
	for _, s := range r.scores {
		if s.err == nil && choose(s.contestant) && (best == nil || s.time(turn.cpu) < best.time(turn.cpu)) {
			best = s
		}
	}
	return best
}

func renderServices(results []result) string {
	goals := [][]string{{"workload", "cheapest peer", "CPU peer", "CPU", "latency peer", "latency", "ratio", "goal", "reached"}}
	details := [][]string{{"workload", "contestant", "calls/s", "client CPU", "server CPU", "ratio (smallest–largest)", "latency", "p99", "allocations"}}
	for _, r := range results {
		goals = append(goals, r.serviceSummary())
		own := r.cheapest(isDistlock)
		for _, s := range r.scores {
			cells := []string{title(r.backend, r.row), s.contestant, "failed", none, none, none, none, none, none}
			if s.err == nil {
				cells[2], cells[6], cells[7] = number(s.cycles()), short(s.p50()), short(s.p99())
				cells[3] = short(s.time(func(t turn) time.Duration { return t.clientCPU }))
				cells[4] = short(s.time(func(t turn) time.Duration { return t.serverCPU }))
				cells[8] = number(median(s.all(func(t turn) float64 { return t.allocs })))
			}
			if s.err == nil && own != nil && own != s {
				ratios := own.cpuRatios(s)
				cells[5] = fmt.Sprintf("%.2f (%.2f–%.2f)", median(ratios), slices.Min(ratios), slices.Max(ratios))
			}
			details = append(details, cells)
		}
	}
	return table(goals) + serviceIntro + table(details)
}

// serviceSummary returns the row of the first table.
func (r result) serviceSummary() []string {
	cells := []string{title(r.backend, r.row), none, none, none, none, none, none, none, none}
	own, peer := r.cheapest(isDistlock), r.cheapest(isOtherLibrary)
	if own == nil || peer == nil {
		return cells
	}
	ratio := median(own.cpuRatios(peer))
	cells[1], cells[2], cells[3] = peer.contestant, short(peer.time(turn.cpu)), short(own.time(turn.cpu))
	cells[4], cells[5], cells[6] = short(peer.p50()), short(own.p50()), fmt.Sprintf("%.2f", ratio)
	if r.goal.cpu > 0 {
		cells[7], cells[8] = fmt.Sprint("≤ ", r.goal.cpu), "no"
		if ratio <= r.goal.cpu {
			cells[8] = "yes"
		}
	}
	return cells
}
