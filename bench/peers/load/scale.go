package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/testbed"
)

// A job takes and releases n locks.
type job func(ctx context.Context, c *distlock.Client, n int) error

// These limit the growth of a cost with ten times the size.
const (
	linear    = 12.0  // 10, and a fifth for sorting, caches and noise
	quadratic = 100.0 // a*n + b*n*n stays below that, whatever a and b are
)

// scaleRounds is how often the sizes are compared. The CPU time of a single round varies by more than linear allows.
const scaleRounds = 5

// scale measures how the cost of a job grows with ten times its size.
func scale(what string, do job) measurement {
	return func(ctx context.Context, t *target.Target) ([]figure, error) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		c, err := t.Dial(ctx)
		if err != nil {
			return nil, err
		}
		defer c.Close()
		cpu, bytes, err := costRatios(smallSize(t.Backend), func(n int) error {
			if err := do(ctx, c, n); err != nil {
				return fmt.Errorf("%d %s: %w", n, what, err)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		load, limit := "10 times the "+what, linear
		if t.Backend == "zookeeper" && what == "readers" { // each must list all nodes to see whether one is a writer's
			load, limit = load+", who each list the queue", quadratic
		}
		return []figure{medianOf(atMost(load, "client's CPU time", limit, times), cpu), medianOf(atMost(load, "allocated memory", limit, times), bytes)}, nil
	}
}

// smallSize returns the size of the smaller job.
func smallSize(backend string) int {
	if results.OnRedis(backend) {
		return 1000
	}
	return 200
}

// costRatios returns, for each round, the costs of do(10*n) divided by those of do(n).
func costRatios(n int, do func(n int) error) (cpu, bytes []float64, err error) {
	// The first job of a size pays for what later ones use again, such as connections and the room in maps.
	if err := do(10 * n); err != nil {
		return nil, nil, err
	}
	for range scaleRounds {
		small, err := meanCost(func() error { return do(n) })
		if err != nil {
			return nil, nil, err
		}
		large, err := meanCost(func() error { return do(10 * n) })
		if err != nil {
			return nil, nil, err
		}
		cpu, bytes = append(cpu, large.cpu/small.cpu), append(bytes, large.bytes/small.bytes)
	}
	return cpu, bytes, nil
}

// medianOf returns a figure with the median of values, and their range.
func medianOf(g goal, values []float64) figure {
	return figure{goal: g, value: results.Median(values), detail: g.format(slices.Min(values)) + " to " + g.format(slices.Max(values))}
}

type cost struct{ cpu, bytes float64 }

// meanCost repeats f until the CPU time is long enough for the clock's steps of 10 ms.
func meanCost(f func() error) (cost, error) {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	start := testbed.ProcessCPU(os.Getpid())
	if start == 0 {
		return cost{}, errors.New("the CPU time is known only on Linux")
	}
	for runs := 1.0; ; runs++ {
		if err := f(); err != nil {
			return cost{}, err
		}
		if cpu := testbed.ProcessCPU(os.Getpid()) - start; cpu >= 300*time.Millisecond {
			runtime.ReadMemStats(&after)
			return cost{cpu.Seconds() / runs, float64(after.TotalAlloc-before.TotalAlloc) / runs}, nil
		}
	}
}

func manyNames(ctx context.Context, c *distlock.Client, n int) error {
	return distlock.DoAll(ctx, c, newNames(n), noWork, distlock.WithWait(time.Minute))
}

// manyWaiters holds a name until n callers have started, and then lets each take it.
func manyWaiters(ctx context.Context, c *distlock.Client, n int) error {
	first, err := c.Lock(ctx, newName())
	if err != nil {
		return err
	}
	var g errgroup.Group
	var started sync.WaitGroup
	started.Add(n)
	for range n {
		g.Go(func() error {
			started.Done()
			return distlock.Do(ctx, c, first.Name(), noWork)
		})
	}
	started.Wait()
	return errors.Join(first.Unlock(), g.Wait())
}

// manyReaders holds one name n times as a reader. With a goroutine for each, their stacks would cost more than the locks.
func manyReaders(ctx context.Context, c *distlock.Client, n int) (err error) {
	name := newName()
	locks := make([]*distlock.Lock, n)
	for i := range locks {
		if locks[i], err = c.Lock(ctx, name, distlock.Shared()); err != nil {
			return err
		}
	}
	for _, l := range locks {
		if err := l.Unlock(); err != nil {
			return err
		}
	}
	return nil
}
