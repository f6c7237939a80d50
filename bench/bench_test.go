package bench

import (
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/bench/internal/target/targettest"
	"example.com/distlock/bench/internal/workload"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
)

// BenchmarkLock measures Lock and Unlock on every backend. It starts its own servers, with the same
// settings as Run. conformance.Bench explains the names of the loads, and the metrics.
//
//	go test -run '^$' -bench Lock ./bench
func BenchmarkLock(b *testing.B) {
	for _, backend := range Backends {
		b.Run("backend="+backend, func(b *testing.B) {
			h := serve(b, backend)
			conformance.Bench(b, func(testing.TB) conformance.Harness { return h })
		})
	}
}

// harness connects the conformance suite to a target.
type harness struct{ s *target.Target }

// warm has the backends whose servers have been warmed up. All benchmarks share these servers.
var warm = map[string]bool{}

// On two cores, ZooKeeper's JVM is close to its full rate within this limit. Run goes on for longer,
// until it has seen the rate stay level.
var warmUpConfig = workload.Config{Warmup: 15 * time.Second, Duration: 3 * time.Second, TTL: target.DefaultTTL}

// serve returns a harness with warm servers.
func serve(b *testing.B, backend string) harness {
	if backend == "memory" {
		return harness{target.InMemory()}
	}
	s := targettest.Serve(b, backend)
	if !warm[backend] {
		if _, err := workload.WarmUp(b.Context(), s, warmUpConfig); err != nil {
			b.Fatal(err)
		}
		warm[backend] = true
	}
	return harness{s}
}

func (h harness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	c, err := h.s.Dial(t.Context(), append([]distlock.Option{distlock.WithTTL(10 * time.Second)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() }) // no lock is held at this point
	return c
}

func (h harness) Capabilities() driver.Capabilities {
	return driver.Capabilities{Backend: h.s.Backend, Fencing: true}
}
