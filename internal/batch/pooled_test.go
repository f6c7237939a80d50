package batch

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A pool serves requests in order of arrival. As in go-redis, a request that times out breaks its
// connection, and the next one must shake hands within its own deadline.
type pool struct {
	conns     chan bool // whether each is open
	up        time.Time // the server is unresponsive until then
	roundTrip time.Duration
}

func (p *pool) send(ctx context.Context, calls []int) []bool {
	ok := false
	select {
	case open := <-p.conns:
		took := p.roundTrip
		if !open {
			took *= 3
		}
		select {
		case <-time.After(max(time.Until(p.up), 0) + took):
			ok = true
		case <-ctx.Done():
		}
		p.conns <- ok
	case <-ctx.Done():
	}
	return slices.Repeat([]bool{ok}, len(calls))
}

func TestPoolRecoversFromOutage(t *testing.T) {
	for _, maxInFlight := range []int{1, 4} {
		synctest.Test(t, func(t *testing.T) {
			p := &pool{conns: make(chan bool, 20), up: time.Now().Add(2 * time.Second), roundTrip: 150 * time.Millisecond}
			for range cap(p.conns) {
				p.conns <- true
			}
			b := New(maxInFlight, 256, p.send)
			b.Pooled = true
			defer b.Close()
			var failed atomic.Int32
			var callers sync.WaitGroup
			for ; time.Since(p.up) < 4*time.Second; time.Sleep(5 * time.Millisecond) {
				counts := time.Since(p.up) >= 2*time.Second
				callers.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					if ok, _, _ := b.Do(ctx, 0); !ok && counts {
						failed.Add(1)
					}
				})
			}
			callers.Wait()
			if n := failed.Load(); n > 0 {
				t.Errorf("%d requests in flight: %d of 400 calls have failed long after the outage", maxInFlight, n)
			}
		})
	}
}

// Requests on dead connections do not keep calls from trying another one.
func TestPooledCallPassesManyDeadRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent atomic.Int32
		b := New(1, 256, func(_ context.Context, calls []int) []int {
			sent.Add(1)
			<-t.Context().Done()
			return calls
		})
		b.Pooled = true
		defer b.Close()
		for i := range 100 {
			_ = b.Go(time.Time{}, i, func(int) {})
			synctest.Sleep(maxSlow)
			if n := int(sent.Load()); n != i+1 {
				t.Fatalf("%d of %d calls were sent", n, i+1)
			}
		}
	})
}
