package results

import "time"

// Load is the result of a closed loop, over all its rounds and without their warm-up.
type Load struct {
	Contenders, Lockers, Names        int
	Seconds                           float64
	Cycles                            int64
	CyclesPerSecond, RequestsPerCycle float64
	Acquire, Release, Handoff         Quantiles
	Shares                            []int64
	Jain, Overtaken                   float64
	Lost, Repeated                    int64
	Open                              string
	OutOfTurn                         float64
	Rates                             []float64
	Cores                             Cores
	ServerTimes                       []time.Duration
	DiskBytes                         []float64
	Violations                        []string
}

// QPS returns the calls of Lock and Unlock per second.
func (l Load) QPS() float64 { return 2 * l.CyclesPerSecond }

// ServerCPU returns the CPU time of all servers for each cycle.
func (l Load) ServerCPU() time.Duration {
	return time.Duration(l.Cores.Servers / l.CyclesPerSecond * float64(time.Second))
}

// MeanDiskBytes returns the bytes that all servers wrote to disk for each cycle, or 0 if a round lacks them.
func (l Load) MeanDiskBytes() float64 {
	if len(l.DiskBytes) != len(l.Rates) {
		return 0
	}
	var bytes, cycles float64
	for i, rate := range l.Rates {
		bytes, cycles = bytes+rate*l.DiskBytes[i], cycles+rate
	}
	if cycles == 0 {
		return 0
	}
	return bytes / cycles
}

// ByCallers returns the loads in which each caller has a name of its own.
func (r *Result) ByCallers() []Outcome[Load] { return []Outcome[Load]{r.Alone, r.Few, r.Many, r.Most} }

// ByCallers returns the loads in which each caller has a name of its own.
func (p Plain) ByCallers() []Outcome[Load] { return []Outcome[Load]{p.Alone, p.Few, p.Many, p.Most} }

// Contended returns the load of clients that compete for one lock. Older reports have it only without work.
func (r *Result) Contended() Outcome[Load] { return r.Work.Or(r.Hot) }

// Contended is like [Result.Contended].
func (p Plain) Contended() Outcome[Load] { return p.Work.Or(p.Hot) }

// Valid reports whether a load has figures that may be shown.
func Valid(o Outcome[Load]) bool { return o.Ran && len(o.Value.Violations) == 0 }

// Peak returns the fastest of the loads of ByCallers. If one of them has no figure, it returns that one,
// since it might have been the fastest. One caller alone does not tell what a server can do.
func Peak(loads []Outcome[Load]) (best Outcome[Load]) {
	for _, l := range loads[1:] {
		if l.Failure != "" || l.Skipped != "" || len(l.Value.Violations) > 0 {
			return l
		}
		if l.Ran && l.Value.CyclesPerSecond > best.Value.CyclesPerSecond {
			best = l
		}
	}
	if best.Ran && Valid(loads[0]) && loads[0].Value.CyclesPerSecond > best.Value.CyclesPerSecond {
		return loads[0]
	}
	return best
}

// Cores reports how many CPU cores were in use during a load, on average. All fields are 0 on
// other systems than Linux, and those of the servers also if their processes cannot be seen.
type Cores struct {
	Client, Servers, Busiest, Idle, Disk float64
}

// Quantiles summarizes recorded durations. If Count is 0, the other fields have no meaning.
type Quantiles struct {
	Count                    int64
	P50, P90, P99, P999, Max time.Duration
}

// Latency is the result of an open loop: calls of Lock for free names start at a fixed rate,
// whether or not the earlier ones have returned.
type Latency struct {
	Rate    float64
	Acquire Quantiles
	Medians []time.Duration
	Late    time.Duration
	Members bool
}

// Warmup reports how the throughput of freshly started servers has settled.
type Warmup struct {
	Seconds    float64
	Rates      []float64
	Steady     bool
	Violations []string
}
