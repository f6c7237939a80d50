// Package held measures what many held locks and many clients cost. `make held` runs it.
package held

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/bench/internal/workload"
	"example.com/distlock/internal/harness/testbed"
)

// Run implements bench.Held, which describes it.
//
// The two measurements do not share servers, since the cleanup after the first would hide memory that the second needs.
// All backends have the first before any has the second. Closed clients of Redis stay in memory for two minutes, and
// hundreds of them would distort the heap and the CPU time of the next backend.
func Run(ctx context.Context, w io.Writer, backends []string, n int, d time.Duration) error {
	wait := func(d time.Duration) func() error { return func() error { return workload.Sleep(ctx, d) } }
	names := workload.Numbered("held-"+rand.Text()[:8], n)
	var failures error
	passes := func(backend string, f func(*target.Target) error) bool {
		err := onServers(ctx, backend, f)
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s: %w", results.Title(backend), err))
		}
		return err == nil
	}

	var begun, costs []Cost
	for _, backend := range backends {
		var cost Cost
		if passes(backend, func(t *target.Target) (err error) {
			cost, err = Many(ctx, t, t.Size, names, wait(d))
			return err
		}) {
			begun = append(begun, cost)
		}
	}
	for _, cost := range begun {
		if passes(cost.backend, func(t *target.Target) (err error) {
			cost.clients, err = holdClients(ctx, t, t.Size, names[:min(n, maxClients)], wait(min(d, idleTime)), wait(min(d, clientsTime)))
			return err
		}) {
			costs = append(costs, cost)
		}
	}
	if len(costs) == 0 {
		return failures
	}
	return errors.Join(failures, writeTable(w, costs))
}

// onServers starts the servers of a backend, calls f, and stops them.
func onServers(ctx context.Context, backend string, f func(*target.Target) error) (err error) {
	// This is ZooKeeper's usual tick. That of the testbed would limit the TTL to 10 s.
	s := target.Servers{Log: io.Discard, ZooKeeper: []testbed.Option{testbed.Tick(2 * time.Second)}}
	defer func() { err = errors.Join(err, s.Close()) }()
	t, err := s.Start(ctx, backend)
	if err != nil {
		return err
	}
	// The first lock makes the servers load scripts and classes, which is no cost of each lock.
	c, err := t.Dial(ctx)
	if err != nil {
		return err
	}
	err = distlock.Do(ctx, c, "held-"+rand.Text()[:8], func(context.Context, *distlock.Lock) error { return nil }, distlock.WithWait(time.Minute))
	if err := errors.Join(err, c.Close()); err != nil {
		return err
	}
	return f(t)
}

// A Cost is the result of Run for one backend.
type Cost struct {
	backend    string
	heap       int // bytes per lock, including its share of the client and the connections
	goroutines int // of the client and the connections

	Locking, holding, Closing, checking target.Usage

	held, released target.Size // per name, before and after Close
	clients        clientsCost
}

// A Gauge reads the present size of the servers.
type Gauge func(context.Context) (target.Size, error)

// Many locks all names, calls hold, and closes the client.
func Many(ctx context.Context, t *target.Target, size Gauge, names []string, hold func() error) (Cost, error) {
	cost := Cost{backend: t.Backend}
	empty, err := size(ctx)
	if err != nil {
		return cost, err
	}
	locks := make([]*distlock.Lock, len(names))
	heap, goroutines := liveHeap(), runtime.NumGoroutine()
	c, err := t.Dial(ctx)
	if err != nil {
		return cost, err
	}
	defer c.Close()
	cost.Locking, err = t.Measure(func() error {
		return forEach(ctx, len(names), func(ctx context.Context, i int) (err error) {
			locks[i], err = c.Lock(ctx, names[i], distlock.WithWait(time.Minute))
			return err
		})
	})
	if err != nil {
		return cost, err
	}
	if cost.holding, err = t.Measure(hold); err != nil {
		return cost, err
	}
	cost.heap, cost.goroutines = (liveHeap()-heap)/len(names), runtime.NumGoroutine()-goroutines
	full, err := size(ctx)
	if err != nil {
		return cost, err
	}

	notTaken := expect(ctx, t, names, true)
	for _, l := range locks {
		if err := l.Err(); err != nil {
			return cost, errors.Join(err, notTaken)
		}
	}
	if notTaken != nil {
		return cost, notTaken
	}
	if cost.Closing, err = t.Measure(c.Close); err != nil {
		return cost, err
	}
	left, err := size(ctx)
	if err != nil {
		return cost, err
	}
	cost.held, cost.released = full.Growth(empty, len(names)), left.Growth(empty, len(names))
	cost.checking, err = t.Measure(func() error { return expect(ctx, t, names, false) })
	return cost, err
}

// expect checks with a new client that all names are taken, or that all are free.
func expect(ctx context.Context, t *target.Target, names []string, taken bool) error {
	c, err := t.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return forEach(ctx, len(names), func(ctx context.Context, i int) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		free := false
		err := workload.Persist(ctx, func(ctx context.Context) (err error) {
			free, err = isFree(ctx, t, c, names[i])
			return err
		})
		switch {
		case err != nil:
			return err
		case free && taken:
			return fmt.Errorf("lock %q is free before Close", names[i])
		case !free && !taken:
			return fmt.Errorf("lock %q is still taken after Close", names[i])
		}
		return nil
	})
}

// isFree reports whether a name is free. It prefers Inspect, since on Redlock TryLock also fails
// after a split vote. But on ZooKeeper, each Inspect would open a session. There c takes the lock,
// and keeps it until it is closed.
func isFree(ctx context.Context, t *target.Target, c *distlock.Client, name string) (bool, error) {
	if t.Backend != "zookeeper" {
		info, err := c.Inspect(ctx, name)
		return !info.Held, err
	}
	_, err := c.TryLock(ctx, name)
	if errors.Is(err, distlock.ErrHeld) {
		return false, nil
	}
	return true, err
}

// forEach calls f for the numbers below n, in several goroutines. It stops at the first error.
func forEach(ctx context.Context, n int, f func(context.Context, int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for first := range results.ManyContenders {
		wg.Go(func() {
			for i := first; i < n && ctx.Err() == nil; i += results.ManyContenders {
				if err := f(ctx, i); err != nil {
					cancel(err)
				}
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// liveHeap returns the size of all reachable objects in bytes.
func liveHeap() int {
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its objects for one collection
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}
