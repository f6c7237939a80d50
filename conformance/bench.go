package conformance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/exclusion"
)

// Bench measures how fast clients acquire and release locks. It runs with one client,
// with many clients that each use their own lock, and with many clients that share a
// lock.
//
// Besides ns/op it reports three metrics. cycles/s is the total number of acquisitions
// per second. p50-ns and p99-ns are percentiles of the time that one client needs to
// acquire and release a lock.
//
// The benchmarks are called clients=N/keys=N[/lockers=1], in the format of benchstat. With
// lockers=1, the clients are goroutines that share one [distlock.Client].
//
// A benchmark fails if a lock has two holders at once or, with Fencing, if a token is not
// larger than the one before.
func Bench(b *testing.B, newHarness func(testing.TB) Harness) {
	b.Helper()
	for _, l := range []load{
		{clients: 1, keys: 1},
		{clients: 8, keys: 8},
		{clients: 64, keys: 64, local: true},
		{clients: 8, keys: 1},
		{clients: 8, keys: 1, local: true},
	} {
		b.Run(l.String(), func(b *testing.B) { l.bench(b, newHarness(b)) })
	}
}

// load is a workload. Each client acquires and releases one of the locks, again and again.
type load struct {
	clients int
	keys    int  // number of locks
	local   bool // the clients are goroutines that share one distlock.Client
}

func (l load) String() string {
	s := fmt.Sprintf("clients=%d/keys=%d", l.clients, l.keys)
	if l.local {
		s += "/lockers=1"
	}
	return s
}

func (l load) bench(b *testing.B, h Harness) {
	b.Helper()
	lockers := make([]*distlock.Client, l.clients)
	for i := range lockers {
		if i > 0 && l.local {
			lockers[i] = lockers[0]
			continue
		}
		lk := h.NewClient(b)
		lockers[i] = lk
		b.Cleanup(func() { _ = lk.Close() }) // all locks have been released
	}
	names := make([]string, l.keys)
	for i := range names {
		names[i] = "bench/" + l.String() + "/" + strconv.Itoa(i)
	}
	// Warm up: open connections and sessions, and load scripts.
	if _, err := cycles(b.Context(), lockers, names, 2*l.clients, h.Capabilities().Fencing); err != nil {
		b.Fatal(err)
	}
	b.ResetTimer()
	times, err := cycles(b.Context(), lockers, names, b.N, h.Capabilities().Fencing)
	b.StopTimer()
	if err != nil {
		b.Fatal(err)
	}
	slices.Sort(times)
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "cycles/s")
	b.ReportMetric(float64(times[len(times)/2]), "p50-ns")
	b.ReportMetric(float64(times[len(times)*99/100]), "p99-ns")
}

// cycles acquires and releases locks n times in total. It returns the duration of each
// cycle.
func cycles(ctx context.Context, lockers []*distlock.Client, names []string, n int, fencing bool) ([]time.Duration, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	holders, tokens := make([]exclusion.Holders, len(names)), make([]exclusion.Tokens, len(names))
	times := make([][]time.Duration, len(lockers))
	var left atomic.Int64
	left.Store(int64(n))
	var wg sync.WaitGroup
	for i, l := range lockers {
		key := i % len(names)
		wg.Go(func() {
			for left.Add(-1) >= 0 {
				start := time.Now()
				lk, err := l.Lock(ctx, names[key])
				if err == nil {
					if err = holders[key].Enter(); err == nil && fencing {
						err = tokens[key].Next(lk.Token())
					}
					holders[key].Leave()
					err = errors.Join(err, lk.Unlock())
				}
				if err != nil {
					cancel(err) // only the first error counts
					return
				}
				times[i] = append(times[i], time.Since(start))
			}
		})
	}
	wg.Wait()
	return slices.Concat(times...), context.Cause(ctx)
}
