package torture

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
)

// A Fault is a way to disturb a run.
type Fault struct {
	Kind string

	// Lane names what the fault needs for itself. The faults of one lane follow each other, and those of
	// different lanes overlap.
	Lane string

	// Cause causes the fault, calls Step.Wait if the fault lasts, and undoes it. It returns when the next
	// fault of the lane can begin.
	Cause func(*Step)

	// Activity says in how many rounds the lane is active. The first fault of the lane decides.
	Activity Activity

	// Long makes the fault outlast a lease each time, unless the round ends first.
	Long bool
}

// An Activity is how often a lane takes part in a round.
type Activity uint8

// The activities of a lane.
const (
	Often  Activity = iota // in more than half of the rounds
	Seldom                 // half as often, for one of several lanes of a kind
	Always                 // for the faults that are the purpose of a deployment
)

// A Step is one occurrence of a Fault.
type Step struct {
	T      *testing.T
	Rand   *rand.Rand
	Round  int
	Length time.Duration // for which the fault should last

	record *fault
	next   func(kind string)     // ends record, and begins another
	links  [][]*faultproxy.Proxy // of each worker
}

// Wait lets the fault last for its planned time.
func (s *Step) Wait() { time.Sleep(s.Length) }

// Describe tells the timeline what the fault has hit.
func (s *Step) Describe(format string, args ...any) { s.record.Detail = fmt.Sprintf(format, args...) }

// Voids says that these promises are suspended for the locks that are requested or held during the step.
func (s *Step) Voids(p Promises) { s.record.Voids |= p }

// Then ends the fault, and begins another of this kind in the same step. So the promises that the step has voided
// hold again for the locks that are requested from now on.
func (s *Step) Then(kind string) { s.next(kind) }

// OnlyNames limits the suspension to the names for which affected returns true, such as those of a shard.
// The checks call it after the servers have changed, so it must not ask them.
func (s *Step) OnlyNames(affected func(name string) bool) { s.record.names = affected }

// Split divides the workers into two zones, with at least one in each. One zone reaches only the servers
// at these addresses, and the other only the rest. The caller cuts the links between the servers.
func (s *Step) Split(zone []string) (heal func()) {
	const host = "127.0.0.1" // of all workers
	inside := s.Rand.Perm(len(s.links))[:1+s.Rand.IntN(len(s.links)-1)]
	var workers []string
	var cut []*faultproxy.Proxy
	for i, links := range s.links {
		if slices.Contains(inside, i) {
			workers = append(workers, workerName(i))
		}
		for _, p := range links {
			if slices.Contains(inside, i) != slices.Contains(zone, p.Target()) {
				p.CutHost(host)
				cut = append(cut, p)
			}
		}
	}
	s.Describe("%v with %v", zone, workers)
	return func() {
		for _, p := range cut {
			p.HealHost(host)
		}
	}
}

// Only limits a suspension of Retries to the workers that it names. They count from 0.
func (s *Step) Only(worker int) { s.record.Workers = append(s.record.Workers, workerName(worker)) }

func workerName(i int) string { return fmt.Sprint("w", i+1) }

// Pick returns one of the items.
func Pick[T any](r *rand.Rand, items []T) T { return items[r.IntN(len(items))] }

// Some returns at least one of the items, and often all.
func Some[T any](r *rand.Rand, items []T) []T {
	items = slices.Clone(items)
	r.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
	if r.IntN(2) == 0 {
		return items
	}
	return items[:1+r.IntN(len(items))]
}

// A planned fault begins a pause after the one before it in its lane.
type planned struct {
	Fault
	pause, length time.Duration
	seed          uint64
}

// stormLength is the number of TTLs for which the faults of a round go on.
const stormLength = 6

// plan returns the faults of one round, by lane. Some rounds use few lanes, since one fault can
// hide the effect of another. Half of the faults end before a lease does, and half outlast it.
func plan(d dice, faults []Fault, ttl time.Duration) (lanes [][]planned) {
	var names []string
	byLane := map[string][]Fault{}
	for _, f := range faults {
		if byLane[f.Lane] == nil {
			names = append(names, f.Lane)
		}
		byLane[f.Lane] = append(byLane[f.Lane], f)
	}
	major := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return byLane[name][0].Activity == Seldom })
	density, certain := d.Float64(), Pick(d.Rand, major)
	for _, name := range names {
		activity := byLane[name][0].Activity
		if name != certain && activity != Always && (d.Float64() > density || activity == Seldom && d.oneIn(2)) {
			continue
		}
		var lane []planned
		// Only the pauses are certain to take time: some faults have no duration.
		for paused := time.Duration(0); paused < stormLength*ttl; {
			p := planned{Pick(d.Rand, byLane[name]), d.upTo(ttl * 3 / 2), d.duration(20*time.Millisecond, ttl), d.Uint64()}
			if d.oneIn(2) || p.Long {
				p.length = ttl + d.upTo(2*ttl)
			}
			lane, paused = append(lane, p), paused+p.pause
		}
		lanes = append(lanes, lane)
	}
	return lanes
}
