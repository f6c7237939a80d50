package bench

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/target"
)

const (
	sharingWorkers = 16
	sharingWork    = 50 * time.Millisecond
)

// BenchmarkSharing measures what several holders gain over one. 16 workers each take the lock, sleep
// for 50 ms, and release it. They are 16 Clients, or with lockers=1 goroutines of one Client. The
// servers and their warm-up are those of BenchmarkLock.
//
//	go test -run '^$' -bench Sharing -benchtime 160x ./bench
//
// One iteration is a cycle with a plain lock, one with a limit of 5, and one with Shared. The metrics are
// the cycles per second of each, and the ratios to the plain lock. With many iterations, those would be 5
// and 16 if locks took no time. The benchmark fails if a lock has too many holders.
func BenchmarkSharing(b *testing.B) {
	for _, backend := range []string{"redis", "zookeeper", "etcd"} {
		b.Run("backend="+backend, func(b *testing.B) {
			h := serve(b, backend)
			for _, lockers := range []int{sharingWorkers, 1} {
				b.Run(fmt.Sprint("lockers=", lockers), func(b *testing.B) {
					b.N = max(b.N, 3*sharingWorkers) //nolint:staticcheck // with fewer cycles, the workers would hardly share
					clients := make([]*distlock.Client, lockers)
					for i := range clients {
						clients[i] = h.NewClient(b)
					}
					plain := sharingRate(b, clients, "plain", 1, distlock.WithLimit(1))
					b.ReportMetric(sharingRate(b, clients, "limit5", 5, distlock.WithLimit(5))/plain, "limit5/plain")
					b.ReportMetric(sharingRate(b, clients, "readers", sharingWorkers, distlock.Shared())/plain, "readers/plain")
					b.ReportMetric(0, "ns/op") // it would mix the three
				})
			}
		})
	}
}

// sharingRate runs b.N cycles on a lock that admits limit holders, and reports their rate.
func sharingRate(b *testing.B, clients []*distlock.Client, name string, limit int64, option distlock.LockOption) float64 {
	var holders, left atomic.Int64
	work := func(context.Context, *distlock.Lock) error {
		defer holders.Add(-1)
		if n := holders.Add(1); n > limit {
			return fmt.Errorf("%s: %d holders with a limit of %d", name, n, limit)
		}
		time.Sleep(sharingWork)
		return nil
	}
	// Open connections and sessions, and load scripts.
	err := target.AllAtOnce(len(clients), func(i int) error {
		return distlock.Do(b.Context(), clients[i], "sharing/"+name, func(context.Context, *distlock.Lock) error { return nil }, option)
	})
	left.Store(int64(b.N))
	start := time.Now()
	err = errors.Join(err, target.AllAtOnce(sharingWorkers, func(i int) (err error) {
		for err == nil && left.Add(-1) >= 0 {
			err = distlock.Do(b.Context(), clients[i%len(clients)], "sharing/"+name, work, option)
		}
		return err
	}))
	if err != nil {
		b.Fatal(err)
	}
	rate := float64(b.N) / time.Since(start).Seconds()
	b.ReportMetric(rate, name+"-cycles/s")
	return rate
}
