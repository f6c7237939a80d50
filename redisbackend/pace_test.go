package redisbackend

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

func TestPaceWithoutNotifications(t *testing.T) {
	addr := testbed.Redis(t).Addr()
	n := open(t, addr, nil, newUser(t, addr, "deaf", "~*", "&*", "+@all", "-subscribe"))
	n.acquire(request("n"))
	first, second := n.lock(request("n")), n.lock(request("n"))
	if pause := n.wantQueued(first); pause < heartbeat(ttl)/2 {
		t.Errorf("a waiter that can expect a notification polls after %v", pause)
	}
	if _, _, err := n.Subscribe(t.Context(), "n"); err == nil {
		t.Fatal("the user can subscribe")
	}
	n.wantQueued(second)
	if second.pace.ahead != 1 {
		t.Errorf("%d waiters are ahead of the second", second.pace.ahead)
	}
	second.pace.moved = time.Now().Add(-time.Minute)
	if pause := n.wantQueued(second); pause < heartbeat(ttl)/2 {
		t.Errorf("in a queue that stands still, a waiter polls after %v", pause)
	}
	n.release(first)
	if pause := n.wantQueued(second); pause > heartbeat(ttl)/4 {
		t.Errorf("a waiter that has just become the first polls after %v", pause)
	}
}

// BenchmarkHotName lets 8 clients take turns on one name, with and without notifications.
func BenchmarkHotName(b *testing.B) {
	addr := testbed.Redis(b).Addr()
	for _, rule := range []string{"+subscribe", "-subscribe"} {
		b.Run(rule, func(b *testing.B) {
			o := redis.Options{Addr: addr, ContextTimeoutEnabled: true}
			newUser(b, addr, "hot", "~*", "&*", "+@all", rule)(&o)
			name := testbed.Name(b)
			var cycles atomic.Int64
			var wg sync.WaitGroup
			for range 8 {
				l := newClient(b, redis.NewClient(&o), nil, distlock.WithLogger(slog.New(slog.DiscardHandler)))
				wg.Go(func() {
					for cycles.Add(1) <= int64(b.N) {
						if err := distlock.Do(b.Context(), l, name, func(context.Context, *distlock.Lock) error { return nil }); err != nil {
							b.Error(err)
						}
					}
				})
			}
			wg.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "cycles/s")
		})
	}
}
