package bench

import (
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/bench/internal/target/targettest"
	"example.com/distlock/bench/internal/workload"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
)

// BenchmarkLock measures Lock and Unlock on every backend. It starts its own servers, with
// the same settings and the same warm-up as Run.
//
//	go test -run '^$' -bench . ./bench
//	go test -run '^$' -bench '/backend=(redis|etcd)$' -count 10 ./bench | benchstat -col /backend -
//
// See conformance.Bench for the workloads and the metrics.
func BenchmarkLock(b *testing.B) {
	for _, backend := range Backends {
		b.Run("backend="+backend, func(b *testing.B) {
			h := serve(b, backend)
			conformance.Bench(b, func(b testing.TB) conformance.Harness {
				h.warmUp(b)
				return h
			})
		})
	}
}

// harness connects the conformance suite to a target.
type harness struct {
	s      *target.Target
	warmed func() (results.Warmup, error)
}

func serve(b *testing.B, backend string) harness {
	s := target.InMemory()
	if backend != "memory" {
		s = targettest.Serve(b, backend)
	}
	return harness{s, sync.OnceValues(func() (results.Warmup, error) {
		cfg, _ := Config{}.withDefaults()
		return workload.WarmUp(b.Context(), s, workload.Config(cfg))
	})}
}

// warmUp warms up the servers once, and only if a benchmark needs them.
func (h harness) warmUp(t testing.TB) {
	if w, err := h.warmed(); err != nil {
		t.Fatal(err)
	} else if !w.Steady {
		t.Logf("the rate was not steady after %.0f s", w.Seconds)
	}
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
