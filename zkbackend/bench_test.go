package zkbackend

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

// BenchmarkNewNames compares 64 callers that reuse their names with 64 of which some or all cycles have a
// new name. The loads take turns, so that a server that is warming up favors none.
func BenchmarkNewNames(b *testing.B) {
	const callers, cycles = 64, 100
	c := newClient(b, newHastyBackend(b, &Options{Root: testRoot(b)}, testbed.ZooKeeper(b, 1).Addrs()...), shortTTL)
	var orders atomic.Int64
	run := func(isNew func(cycle int) bool) time.Duration {
		began := time.Now()
		var wg sync.WaitGroup
		for caller := range callers {
			wg.Go(func() {
				for cycle := range cycles {
					name := fmt.Sprint("account/", caller)
					if isNew(caller + cycle) {
						name = fmt.Sprint("order/", orders.Add(1))
					}
					if err := distlock.Do(b.Context(), c, name, func(context.Context, *distlock.Lock) error { return nil }); err != nil {
						b.Error(err)
					}
				}
			})
		}
		wg.Wait()
		return time.Since(began)
	}
	var reused, mixed, fresh time.Duration
	for b.Loop() {
		mixed += run(func(cycle int) bool { return cycle%10 == 0 })
		fresh += run(func(int) bool { return true })
		for began := time.Now(); time.Since(began) < 2*mixedFor; { // until the Client expects used names again
			run(func(int) bool { return false })
		}
		reused += run(func(int) bool { return false })
	}
	b.ReportMetric(float64(b.N*callers*cycles)/reused.Seconds(), "reused/s")
	b.ReportMetric(float64(reused)/float64(fresh), "new/reused")
	b.ReportMetric(float64(reused)/float64(mixed), "tenth-new/reused")
}
