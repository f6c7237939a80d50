// Package resultstest provides a complete report for tests, and helpers to look into reports.
package resultstest

import (
	"bytes"
	"io"
	"runtime"
	"testing"
	"time"

	"example.com/distlock/bench/internal/results"
)

// Full returns a Report with all results of four backends. Its Table is empty.
func Full() *results.Report {
	r := &results.Report{Setup: results.Setup{Date: time.Now(), CPU: "some CPU", Cores: 2, Go: runtime.Version()}}
	for i, b := range []string{"redis", "redlock", "zookeeper", "etcd"} {
		res := &results.Result{Backend: b, Servers: 3, Version: "v1", Durability: results.OnDisk, Loopback: true}
		q := results.Quantiles{Count: 1, P50: 1e6, P90: 2e6, P99: 3e6, P999: 4e6, Max: 5e6}
		for _, l := range results.ClosedLoops {
			if rate := 9000 / float64(i+1); l.Applies(res) {
				l.Outcome(res).Set(results.Load{Contenders: l.Contenders, Lockers: l.Lockers, Cycles: 1000, CyclesPerSecond: rate, Rates: []float64{0.9 * rate, rate, 1.1 * rate},
					RequestsPerCycle: 2, Jain: 1, Acquire: q, Handoff: q, Cores: results.Cores{Client: 0.5, Servers: 1.4, Busiest: 0.6}}, nil)
			}
		}
		latency := results.Outcome[results.Latency]{Ran: true, Value: results.Latency{Rate: 300, Acquire: q, Medians: []time.Duration{1e6, 1e6, 1e6}}}
		res.Latency = results.Latencies{Direct: latency, Near: latency, Far: latency}
		res.Plain.Latency = res.Latency
		res.Warmup.Set(results.Warmup{Seconds: 4, Rates: []float64{9000}, Steady: true}, nil)
		res.Partition.Set(results.Partition{TTL: 3e9, Told: []time.Duration{2e9}, Rival: []time.Duration{21e8}}, nil)
		if forgotten := map[string]*results.Outcome[results.Failover]{"redis": &res.Failover, "redlock": &res.Restart}[b]; forgotten != nil {
			res.Durability = results.InMemory
			forgotten.Set(results.Failover{TTL: 3e9, Following: []time.Duration{5e8}, Stranded: []time.Duration{25e8}}, nil)
			res.Quarantined.Set(results.Failover{TTL: 3e9, Following: []time.Duration{0}, Stranded: []time.Duration{0}, Pause: 50e9}, nil)
			res.Plain.Forgotten.Set(results.Failover{TTL: 3e9, Stranded: []time.Duration{29e8}, Pause: 2e6}, nil)
		}
		res.Crash.Set(results.Crash{TTL: 3 * time.Second, Samples: []time.Duration{2e9, 25e8, 3e9}}, nil)
		res.Reentry.Set(results.Reentry{Counted: true, Refused: true}, nil)
		once := []time.Duration{1e9}
		res.Killed.Set(results.Recovery{Renewal: once, Release: once, Handoff: once, Lock: once}, nil)
		res.Silent = res.Killed
		res.Loss.Set(results.Loss{Servers: 3, Minority: 1, Majority: 2, Waited: 3e9}, nil)
		r.Results = append(r.Results, res)
	}
	r.Finish(time.Now())
	return r
}

// CellOf returns the cell of a backend in the row with the given name.
func CellOf(t *testing.T, rows []results.Row, dimension, backend string) results.Cell {
	t.Helper()
	for _, r := range rows {
		if r.Dimension != dimension {
			continue
		}
		for _, c := range r.Cells {
			if c.Backend == backend {
				return c
			}
		}
	}
	t.Fatalf("no cell %q of %s", dimension, backend)
	return results.Cell{}
}

// Written returns what write makes of r.
func Written(t *testing.T, write func(io.Writer, *results.Report) error, r *results.Report) string {
	t.Helper()
	var b bytes.Buffer
	if err := write(&b, r); err != nil {
		t.Fatal(err)
	}
	return b.String()
}
