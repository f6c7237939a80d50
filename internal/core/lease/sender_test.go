package lease

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/task"
)

// The requests are due before the first loss, and the server answers none of them.
func TestRequestsWaitForLossSignals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clock.New()
		defer c.Close()
		var sent atomic.Int32
		s := sender[*Lease]{clock: c, tasks: task.NewGroup(c, nil), size: 1, send: func([]*Lease) {
			sent.Add(1)
			time.Sleep(time.Second)
		}}
		for range 3 * maxRequests {
			s.add("", nil, time.Now())
		}
		synctest.Wait()
		c.Urgent.Soon(func() {
			if time.Sleep(time.Minute); sent.Load() != maxRequests {
				t.Errorf("%d requests were sent while holders were being told", sent.Load()-maxRequests)
			}
		})
		if time.Sleep(time.Hour); sent.Load() != 3*maxRequests {
			t.Errorf("%d requests were sent in the end, want %d", sent.Load(), 3*maxRequests)
		}
	})
}
