package conformance

import (
	"cmp"
	"context"
	"crypto/rand"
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

// Bench measures how fast locks are acquired and released, under seven loads. Their names are in the
// format of benchstat:
//
//   - clients=N is the number of goroutines. Each locks, unlocks and starts over.
//   - keys=N is the number of names that they use. With keys=new, each lock has a new name.
//   - lockers=N is the number of [distlock.Client] values that they share. By default, each has its own.
//   - work=1ms is the time for which each lock is held. By default, it is released at once.
//
// The metric cycles/s is the locks per second of all goroutines together, and ns/op is its inverse.
// The latency is in p50-ns and p99-ns: percentiles of the time from the call of Lock until Unlock returns.
// However short -benchtime is, a benchmark takes at least ten locks for each goroutine.
//
// A benchmark fails if a lock has two holders at once or, with Fencing, if a token is not
// larger than the one before.
func Bench(b *testing.B, newHarness func(testing.TB) Harness) {
	b.Helper()
	for _, l := range []load{
		{clients: 1, keys: 1},
		{clients: 8, keys: 8},
		{clients: 64, keys: 64, lockers: 1},
		{clients: 8, keys: 1},
		{clients: 8, keys: 1, lockers: 1},
		{clients: 64, keys: newKeys, lockers: 32},
		{clients: 8, keys: 1, work: time.Millisecond},
	} {
		b.Run(l.String(), func(b *testing.B) { l.bench(b, newHarness(b)) })
	}
}

// load is a workload. Each client acquires and releases one of the locks, again and again.
type load struct {
	clients int
	keys    int           // number of locks, or newKeys
	lockers int           // number of distlock.Clients that the clients share; default: one each
	work    time.Duration // between Lock and Unlock
}

// newKeys makes a load use each lock only once.
const newKeys = 0

func (l load) String() string {
	s := fmt.Sprintf("clients=%d/keys=%d", l.clients, l.keys)
	if l.keys == newKeys {
		s = fmt.Sprintf("clients=%d/keys=new", l.clients)
	}
	if l.lockers > 0 {
		s += fmt.Sprint("/lockers=", l.lockers)
	}
	if l.work > 0 {
		s += fmt.Sprint("/work=", l.work)
	}
	return s
}

func (l load) bench(b *testing.B, h Harness) {
	b.Helper()
	lockers := make([]*distlock.Client, cmp.Or(l.lockers, l.clients))
	for i := range lockers {
		lockers[i] = h.NewClient(b)
		b.Cleanup(func() { _ = lockers[i].Close() }) // all locks have been released
	}
	// Warm up: open connections and sessions, and load scripts.
	if _, err := l.cycles(b.Context(), lockers, 2*l.clients, h.Capabilities().Fencing); err != nil {
		b.Fatal(err)
	}
	b.N = max(b.N, 10*l.clients) //nolint:staticcheck // with fewer cycles, many goroutines would be idle
	b.ResetTimer()
	times, err := l.cycles(b.Context(), lockers, b.N, h.Capabilities().Fencing)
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
func (l load) cycles(ctx context.Context, lockers []*distlock.Client, n int, fencing bool) ([]time.Duration, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	prefix := "bench/" + l.String() + "/"
	if l.keys == newKeys {
		prefix += rand.Text()[:8] + "-"
	}
	keys := cmp.Or(l.keys, l.clients) // with newKeys, each client has checks of its own
	holders, tokens := make([]exclusion.Holders, keys), make([]exclusion.Tokens, keys)
	times := make([][]time.Duration, l.clients)
	var left atomic.Int64
	left.Store(int64(n))
	var wg sync.WaitGroup
	for i := range l.clients {
		key := i % keys
		name := prefix + strconv.Itoa(key)
		wg.Go(func() {
			for cycle := left.Add(-1); cycle >= 0; cycle = left.Add(-1) {
				if l.keys == newKeys {
					name = prefix + strconv.FormatInt(cycle, 10)
				}
				start := time.Now()
				lk, err := lockers[i%len(lockers)].Lock(ctx, name)
				if err == nil {
					if err = holders[key].Enter(); err == nil && fencing && l.keys != newKeys {
						err = tokens[key].Next(lk.Token())
					}
					time.Sleep(l.work)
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
