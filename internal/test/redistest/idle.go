package redistest

import (
	"cmp"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/test/expect"
)

// FillPool leaves c with n idle connections, as a burst of a program's own requests does.
func FillPool(t testing.TB, c *redis.Client, n int) {
	t.Helper()
	for range n {
		conn := c.Conn()
		defer conn.Close()
		expect.NoError(t, conn.Ping(t.Context()).Err())
	}
}

// IdleClientsAreCollected creates a Client for each lock, and closes none. Once they are idle, they must have no
// connections of their own. No goroutine or timer may refer to them either, which the garbage collector shows.
func IdleClientsAreCollected(t *testing.T, newClient func(...distlock.Option) (*distlock.Client, error), servers ...redis.UniversalClient) {
	const clients = 20
	var collected atomic.Int32
	var callers sync.WaitGroup
	for i := range clients {
		c, err := newClient(distlock.WithTTL(3 * time.Second))
		expect.NoError(t, err)
		runtime.AddCleanup(c, func(n *atomic.Int32) { n.Add(1) }, &collected)
		callers.Go(func() {
			lock, err := c.Lock(t.Context(), "n")
			if err == nil {
				time.Sleep(10 * time.Millisecond) // makes the others wait
				err = lock.Unlock()
			}
			if err == nil { // a long lease must not keep the Client busy
				lock, err = c.Lock(t.Context(), strconv.Itoa(i), distlock.WithFixedLease(time.Hour))
			}
			if err = cmp.Or(err, lock.Detach()); err != nil {
				t.Error(err)
			}
		})
	}
	callers.Wait()
	eventually := expect.Within(time.Minute, 500*time.Millisecond)
	eventually(t, "the waiters have closed their connections", func() bool {
		return !slices.ContainsFunc(servers, func(c redis.UniversalClient) bool { return c.PoolStats().PubSubStats.Active > 0 })
	})
	eventually(t, "all Clients are collected", func() bool {
		runtime.GC()
		return collected.Load() == clients
	})
	if servers[0].PoolStats().PubSubStats.Created == 0 {
		t.Error("no Client has waited")
	}
}
