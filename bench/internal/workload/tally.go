package workload

import (
	"slices"
	"sync"
	"time"

	"example.com/distlock/bench/internal/results"
)

// A tally adds up the rounds of one closed loop. Only addSamples is safe for concurrent use.
type tally struct {
	load              results.Load // the fields that are sums or lists
	requests, counted int64        // requests and cycles of the rounds in which requests were counted
	cores             []results.Cores
	contended         bool // contenders wait for each other

	mu                           sync.Mutex
	acquire, release, handoff    *recorder
	grants, overtaken, outOfTurn int64
}

func newTally() *tally {
	return &tally{acquire: newRecorder(), release: newRecorder(), handoff: newRecorder()}
}

func (t *tally) addSamples(samples []sample) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range samples {
		t.acquire.add(s.acquire)
		if s.release == 0 {
			continue
		}
		t.release.add(s.release)
		if s.handoff > 0 {
			t.handoff.add(s.handoff)
		}
		t.grants++
		if s.overtaken {
			t.overtaken++
		}
		if s.outOfTurn {
			t.outOfTurn++
		}
	}
}

// addRound must be called after the contenders have stopped.
func (t *tally) addRound(l load, m measurement, contenders []*contender) {
	sum := &t.load
	if sum.Shares == nil {
		sum.Contenders, sum.Lockers, sum.Names = l.contenders, len(l.lockers), len(l.names)
		t.contended = l.contenders > len(l.names)
		sum.Shares = make([]int64, l.contenders)
	}
	var cycles int64
	for i, c := range contenders {
		cycles += c.cycles
		sum.Shares[i] += c.cycles
		sum.Lost += c.lost
		sum.Repeated += c.repeated
		if c.open != nil && sum.Open == "" {
			sum.Open = c.open.Error()
		}
	}
	if sum.Cycles += cycles; l.newNames {
		sum.Names = int(sum.Cycles)
	}
	sum.Seconds += m.elapsed.Seconds()
	sum.Rates = append(sum.Rates, float64(cycles)/m.elapsed.Seconds())
	t.cores = append(t.cores, m.cores)
	if cycles > 0 && m.cores.Servers > 0 {
		sum.ServerTimes = append(sum.ServerTimes, time.Duration(m.cores.Servers*float64(m.elapsed)/float64(cycles)))
	}
	if cycles > 0 && m.diskKnown {
		sum.DiskBytes = append(sum.DiskBytes, float64(m.diskBytes)/float64(cycles))
	}
	if m.requests > 0 {
		t.requests, t.counted = t.requests+m.requests, t.counted+cycles
	}
}

func (t *tally) result() results.Load {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.load
	if l.Cycles == 0 {
		return l
	}
	l.Shares = slices.Clone(l.Shares)
	l.CyclesPerSecond = float64(l.Cycles) / l.Seconds
	l.RequestsPerCycle = float64(t.requests) / float64(max(1, t.counted))
	l.Acquire, l.Release = t.acquire.quantiles(), t.release.quantiles()
	l.Jain, l.Cores = jain(l.Shares), meanCores(t.cores)
	if t.grants > 0 {
		l.Overtaken, l.OutOfTurn = float64(t.overtaken)/float64(t.grants), float64(t.outOfTurn)/float64(t.grants)
	}
	if t.contended {
		l.Handoff = t.handoff.quantiles()
	}
	return l
}
