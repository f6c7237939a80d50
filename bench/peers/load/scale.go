package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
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

// scale measures how the cost of a job grows with ten times its size.
func scale(what string, do job) measurement {
	return func(ctx context.Context, t *target.Target) ([]figure, error) {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
		defer cancel()
		c, err := t.Dial(ctx)
		if err != nil {
			return nil, err
		}
		defer c.Close()
		n := 200
		if results.OnRedis(t.Backend) {
			n = 1000
		}
		if err := do(ctx, c, n); err != nil { // opens the connections
			return nil, fmt.Errorf("%d %s: %w", n, what, err)
		}
		var costs [2]cost
		for i, n := range []int{n, 10 * n} {
			if costs[i], err = meanCost(func() error { return do(ctx, c, n) }); err != nil {
				return nil, fmt.Errorf("%d %s: %w", n, what, err)
			}
		}
		load := "10 times the " + what
		return []figure{
			{goal: atMost(load, "client's CPU time", 12, times), value: costs[1].cpu / costs[0].cpu},
			{goal: atMost(load, "allocated memory", 12, times), value: costs[1].bytes / costs[0].bytes},
		}, nil
	}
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
