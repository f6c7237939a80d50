package conformance_test

import (
	"context"
	"errors"
	"flag"
	"sync"
	"testing"

	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/test/expect"
)

func BenchmarkMembackend(b *testing.B) {
	conformance.Bench(b, func(testing.TB) conformance.Harness { return newMemory(queueing) })
}

func BenchmarkThirdParty(b *testing.B) {
	conformance.Bench(b, func(tb testing.TB) conformance.Harness { return newExample(tb) })
}

// This test changes a flag, so it must not run in parallel.
func TestShortBenchKeepsItsLoad(t *testing.T) {
	benchtime := flag.Lookup("test.benchtime").Value
	defer func(before string) { expect.NoError(t, benchtime.Set(before)) }(benchtime.String())
	expect.NoError(t, benchtime.Set("1x"))
	if r := testing.Benchmark(func(b *testing.B) { conformance.BenchOneName(b, newMemory(queueing)) }); r.N != 40 {
		t.Errorf("4 clients ran %d cycles, want 40", r.N)
	}
}

// TestBenchFailsOnBrokenBackend checks that a benchmark fails if a lock has two holders,
// or if tokens do not increase.
func TestBenchFailsOnBrokenBackend(t *testing.T) {
	for name, plant := range map[string]func(*faults){
		"two holders":            grantTogether(),
		"tokens do not increase": func(f *faults) { f.number = sameNumber },
	} {
		var failed bool
		testing.Benchmark(func(b *testing.B) {
			failed = true // stays true if b.Fatal ends the benchmark
			conformance.BenchOneName(b, broken(plant)())
			failed = false
		})
		if !failed {
			t.Errorf("%s: the benchmark passed", name)
		}
	}
}

// grantTogether grants a lock that is already held. To be sure that two clients contend
// for it, the first grant waits until a second client has asked for the lock.
func grantTogether() func(*faults) {
	asked := make(chan struct{})
	ask := sync.OnceFunc(func() { close(asked) })
	acquire := func(ctx context.Context, l *faultyLock) (uint64, error) {
		number, err := l.Lock.Acquire(ctx)
		if errors.Is(err, driver.ErrHeld) {
			ask()
			number, err = 1, nil
		}
		<-asked
		return number, err
	}
	return func(f *faults) { f.acquire = acquire }
}
