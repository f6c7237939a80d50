package etcdbackend

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"example.com/distlock/driver"
)

// BenchmarkHandover measures how fast a lock passes between clients. Each client has its
// own lease and connection.
func BenchmarkHandover(b *testing.B) {
	for _, n := range []int{2, 8, 64} {
		b.Run(fmt.Sprintf("clients=%d", n), func(b *testing.B) {
			r := newRig(b)
			rigs := []*rig{r}
			for len(rigs) < n {
				rigs = append(rigs, r.peer())
			}
			for _, c := range rigs { // open the connections
				release(b, c.take("warm-up"))
			}
			b.N = max(b.N, 10*n) //nolint:staticcheck // with fewer turns, many clients would be idle
			var left atomic.Int64
			left.Store(int64(b.N))
			b.ResetTimer()
			var wg sync.WaitGroup
			for _, c := range rigs {
				wg.Go(func() {
					for left.Add(-1) >= 0 {
						l := c.lock("a")
						_, granted, err := l.Enqueue(b.Context())
						if err == nil && !granted {
							_, err = l.Wait(b.Context())
						}
						if err == nil {
							err = l.Release(b.Context())
						}
						if err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			wg.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "hand-overs/s")
		})
	}
}

func BenchmarkAcquireRelease(b *testing.B) {
	r := newRig(b)
	for b.Loop() {
		release(b, r.take("a"))
	}
}

func BenchmarkRenew(b *testing.B) {
	r := newRig(b)
	var s driver.Session = r.session
	for b.Loop() {
		if _, err := s.Renew(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
}
