package bench

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/target/targettest"
	"example.com/distlock/bench/internal/workload"
)

const (
	sharingWorkers = 16
	sharingWork    = 50 * time.Millisecond
	sharingRound   = 2 * time.Second // in which the workers ask for the lock
)

// BenchmarkSharing measures what several holders gain over one. 16 workers each take the lock, sleep
// for 50 ms, and release it. They are 16 Clients, or with lockers=1 goroutines of one Client. The
// servers and their warm-up are those of BenchmarkLock.
//
//	go test -run '^$' -bench Sharing -benchtime 3x ./bench
//
// One iteration is a round of two seconds with a plain lock, one with a limit of 5, and one with
// Shared. The metrics are the cycles per second of each, and the ratios to the plain lock, which
// would be 5 and 16 if locks took no time. The benchmark fails if a lock has too many holders.
func BenchmarkSharing(b *testing.B) {
	for _, backend := range []string{"redis", "zookeeper", "etcd"} {
		b.Run("backend="+backend, func(b *testing.B) {
			h := harness{targettest.Serve(b, backend)}
			cfg, _ := Config{}.withDefaults()
			if w, err := workload.WarmUp(b.Context(), h.s, workload.Config(cfg)); err != nil {
				b.Fatal(err)
			} else if !w.Steady {
				b.Logf("the rate was not steady after %.0f s", w.Seconds)
			}
			for _, lockers := range []int{sharingWorkers, 1} {
				b.Run(fmt.Sprint("lockers=", lockers), func(b *testing.B) {
					clients := make([]*distlock.Client, lockers)
					for i := range clients {
						clients[i] = h.NewClient(b)
					}
					benchSharing(b, clients)
				})
			}
		})
	}
}

func benchSharing(b *testing.B, clients []*distlock.Client) {
	loads := []*sharingLoad{
		{name: "plain", limit: 1, option: distlock.WithLimit(1)},
		{name: "limit5", limit: 5, option: distlock.WithLimit(5)},
		{name: "readers", limit: sharingWorkers, option: distlock.Shared()},
	}
	for _, l := range loads {
		warmUp := *l // opens connections and sessions, and loads scripts
		warmUp.round(b, clients)
	}
	for b.Loop() {
		for _, l := range loads {
			l.round(b, clients)
		}
	}
	b.ReportMetric(0, "ns/op") // the rounds have a fixed length
	for i, l := range loads {
		b.ReportMetric(l.rate(), l.name+"-cycles/s")
		if i > 0 {
			b.ReportMetric(l.rate()/loads[0].rate(), l.name+"/plain")
		}
	}
}

// A sharingLoad is a way to take the lock, and the sum of its rounds.
type sharingLoad struct {
	name   string
	limit  int64
	option distlock.LockOption

	cycles  int64
	elapsed time.Duration
}

func (l *sharingLoad) rate() float64 { return float64(l.cycles) / l.elapsed.Seconds() }

// round lasts until the last worker has finished its cycle, so that no wait is cut short.
func (l *sharingLoad) round(b *testing.B, clients []*distlock.Client) {
	ctx, cancel := context.WithCancelCause(b.Context())
	defer cancel(nil)
	var holders, cycles atomic.Int64
	work := func(context.Context, *distlock.Lock) error {
		defer holders.Add(-1)
		if n := holders.Add(1); n > l.limit {
			return fmt.Errorf("%s: %d holders with a limit of %d", l.name, n, l.limit)
		}
		time.Sleep(sharingWork)
		cycles.Add(1)
		return nil
	}
	var wg sync.WaitGroup
	start := time.Now()
	for i := range sharingWorkers {
		wg.Go(func() {
			for time.Since(start) < sharingRound {
				if err := distlock.Do(ctx, clients[i%len(clients)], "sharing/"+l.name, work, l.option); err != nil {
					cancel(err) // only the first error counts
					return
				}
			}
		})
	}
	wg.Wait()
	if err := context.Cause(ctx); err != nil {
		b.Fatal(err)
	}
	l.cycles += cycles.Load()
	l.elapsed += time.Since(start)
}
