package service

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"testing"

	"example.com/distlock"
	"example.com/distlock/membackend"
)

// crowds each use n locks at the same time.
var crowds = map[string]func(c *distlock.Client, n int, check func(error)){
	"names": func(c *distlock.Client, n int, check func(error)) {
		names := make([]string, n)
		for i := range names {
			names[i] = strconv.Itoa(i)
		}
		check(distlock.DoAll(bg, c, names, func(context.Context, []*distlock.Lock) error { return nil }))
	},
	"waiters": func(c *distlock.Client, n int, check func(error)) {
		var started, done sync.WaitGroup
		started.Add(n)
		check(distlock.Do(bg, c, "n", func(context.Context, *distlock.Lock) error {
			for range n {
				done.Go(func() {
					started.Done()
					check(distlock.Do(bg, c, "n", nothing))
				})
			}
			started.Wait()
			return nil
		}))
		done.Wait()
	},
	"readers": func(c *distlock.Client, n int, check func(error)) {
		for range n {
			lock, err := c.Lock(bg, "n", distlock.Shared())
			check(err)
			defer func() { check(lock.Unlock()) }()
		}
	},
}

func runCrowd(tb testing.TB, name string, n int) {
	tb.Helper()
	c, err := membackend.New(membackend.NewStore())
	if err != nil {
		tb.Fatal(err)
	}
	defer c.Close()
	crowds[name](c, n, func(err error) {
		if err != nil {
			tb.Error(err)
		}
	})
}

// reserveGoroutines runs n goroutines at once. The runtime keeps them for later.
func reserveGoroutines(n int) {
	var wg sync.WaitGroup
	end := make(chan struct{})
	for range n {
		wg.Go(func() { <-end })
	}
	close(end)
	wg.Wait()
}

func TestMemoryIsLinear(t *testing.T) {
	// How many goroutines of a crowd exist at once is up to the scheduler. A new peak would count as the crowd's memory.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	reserveGoroutines(6000)
	for name := range crowds {
		allocated := func(n int) float64 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			runCrowd(t, name, n)
			runtime.ReadMemStats(&after)
			return float64(after.TotalAlloc - before.TotalAlloc)
		}
		allocated(2000) // fills the runtime's other caches
		if ratio := allocated(2000) / allocated(200); ratio > 12 {
			t.Errorf("10 times the %s take %.1f times the memory", name, ratio)
		}
	}
}

// BenchmarkCrowd shows whether the time is linear, too.
func BenchmarkCrowd(b *testing.B) {
	for name := range crowds {
		for _, n := range []int{3000, 30000} {
			b.Run(fmt.Sprint(name, "=", n), func(b *testing.B) {
				for b.Loop() {
					runCrowd(b, name, n)
				}
			})
		}
	}
}
