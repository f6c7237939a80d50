package main

import (
	"fmt"
	"slices"
	"time"

	"example.com/distlock/bench/internal/markdown"
)

const serviceIntro = `
A service has four processes. Its calls arrive at random, lock a new name, and work for 2 ms. CPU: time per call of
these processes, and of all servers together. It includes what the service costs with no lock. ratio: the CPU time of
distlock divided by that of the other contestant in the same round. latency: time to lock and unlock. All values are
medians of the rounds. Figures that need the servers' CPU time are left out if it cannot be read: on other systems than
Linux, and if the container engine is rootless or in a virtual machine.

`

// cpu returns the microseconds of CPU time that a call has cost the clients and the servers.
func cpu(t turn) float64 { return (t.clientCPU + t.serverCPU).Seconds() * 1e6 }

func (s *score) p50() time.Duration { return s.time(func(t turn) time.Duration { return t.p50 }) }

func (r result) cheapest(choose func(contestant string) bool) *score {
	return r.best(func(t turn) float64 { return -cpu(t) }, choose)
}

// knowsServerCPU reports whether the CPU time of the servers could be read.
func (s *score) knowsServerCPU() bool {
	return slices.ContainsFunc(s.turns, func(t turn) bool { return t.serverCPU > 0 })
}

func micros(d time.Duration) string { return number(d.Seconds()*1e6) + " µs" }

func renderServices(results []result) string {
	goals := [][]string{{"workload", "cheapest peer", "its CPU", "distlock's", "its latency", "distlock's", "ratio", "goal", "reached"}}
	details := [][]string{{"workload", "contestant", "calls/s", "client CPU", "server CPU", "ratio (smallest–largest)", "latency", "p99", "allocations"}}
	for _, r := range results {
		goals = append(goals, r.serviceSummary())
		own := r.cheapest(isDistlock)
		known := own != nil && own.knowsServerCPU()
		for _, s := range r.scores {
			cells := []string{title(r.backend, r.row), s.contestant, "failed", none, none, none, none, none, none}
			if s.err == nil {
				cells[2], cells[6], cells[7] = number(s.cycles()), micros(s.p50()), short(s.p99())
				cells[3] = micros(s.time(func(t turn) time.Duration { return t.clientCPU }))
				cells[8] = number(median(s.all(func(t turn) float64 { return t.allocs })))
			}
			if s.err == nil && (known || s.knowsServerCPU()) {
				cells[4] = micros(s.time(func(t turn) time.Duration { return t.serverCPU }))
			}
			if s.err == nil && known && own != s {
				cells[5] = withRange(own.ratios(s, cpu))
			}
			details = append(details, cells)
		}
	}
	return markdown.Table(goals) + serviceIntro + markdown.Table(details)
}

// serviceSummary returns the row of the first table.
func (r result) serviceSummary() []string {
	cells := []string{title(r.backend, r.row), none, none, none, none, none, none, none, none}
	own, peer := r.cheapest(isDistlock), r.cheapest(isOtherLibrary)
	if own == nil || peer == nil || !own.knowsServerCPU() {
		return cells
	}
	ratio := median(own.ratios(peer, cpu))
	cells[1], cells[2], cells[3] = peer.contestant, number(median(peer.all(cpu)))+" µs", number(median(own.all(cpu)))+" µs"
	cells[4], cells[5], cells[6] = micros(peer.p50()), micros(own.p50()), fmt.Sprintf("%.2f", ratio)
	if r.goal.cpu > 0 {
		cells[7], cells[8] = fmt.Sprint("≤ ", r.goal.cpu), "no"
		if ratio <= r.goal.cpu {
			cells[8] = "yes"
		}
	}
	return cells
}
