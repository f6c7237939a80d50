package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/pprof"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/exclusion"
	"example.com/distlock/internal/harness/precise"
	"example.com/distlock/internal/harness/testbed"
)

// A turn is the result of one contestant in one round.
type turn struct {
	cycles    float64       // calls of lock and unlock per second
	passed    float64       // share of the cycles in which the lock had another holder than before
	p50       time.Duration // only in a service: median of the time to lock and unlock
	p99       time.Duration // 99th percentile of that time, or outside a service of the time to lock
	clientCPU time.Duration // CPU time of the clients per cycle
	serverCPU time.Duration // CPU time of all servers per cycle; 0 if unknown
	allocs    float64       // heap allocations of the clients per cycle
}

// The phases of a turn. Workers count only what happens in the phase measuring.
const (
	warming = iota
	measuring
	done
)

const (
	warmup  = 250 * time.Millisecond
	timeout = 20 * time.Second // for everything in a turn except the measurement
)

// runTurn runs one workload with new clients. It measures for the time d, but at least one whole
// cycle. If profile is not empty, it writes a CPU profile of the measurement to that file.
func runTurn(ctx context.Context, c contestant, w workload, servers []*testbed.Server, d time.Duration, profile string) (turn, error) {
	runtime.GC() // the garbage of the last turn
	ctx, cancel := context.WithTimeout(ctx, d+timeout)
	defer cancel()

	var clients []*client
	closeAll := sync.OnceFunc(func() {
		for _, c := range clients {
			_ = c.close() // nothing is locked
		}
	})
	defer closeAll()
	for range w.clients {
		cl, err := c.open(addresses(servers), w)
		if err != nil {
			return turn{}, err
		}
		clients = append(clients, cl)
	}
	defer context.AfterFunc(ctx, closeAll)() // ends calls that have no context

	var phase atomic.Int32
	holders, last := make([]exclusion.Holders, w.names), make([]atomic.Int32, w.names)
	workers := make([]*worker, w.goroutines)
	for i := range workers {
		m, err := clients[i%w.clients].mutex(fmt.Sprintf("%s-%d", c.name, i%w.names))
		if err != nil {
			return turn{}, err
		}
		workers[i] = &worker{id: int32(i + 1), mutex: m, holders: &holders[i%w.names], last: &last[i%w.names], phase: &phase, work: w.work}
		if w.newNames {
			workers[i].mutex = newNames(clients[i%w.clients])
		}
	}

	// The first cycle of each worker is slow: it opens connections and creates nodes.
	if err := together(ctx, workers, (*worker).cycle); err != nil {
		return turn{}, err
	}
	finished := make(chan error, 1)
	go func() { finished <- together(ctx, workers, (*worker).loop) }()

	task.Sleep(ctx, warmup)
	stopProfile, err := startProfile(profile)
	allocs := allocations()
	began, client, server := time.Now(), clientCPU(), serverCPU(servers)
	phase.Store(measuring)
	task.Sleep(ctx, d)
	// One slow write to the disk can outlast a short turn.
	for len(finished) == 0 && !slices.ContainsFunc(workers, (*worker).hasResult) {
		time.Sleep(time.Millisecond)
	}
	phase.Store(done)
	elapsed := time.Since(began)
	client, server = clientCPU()-client, serverCPU(servers)-server
	allocs = allocations() - allocs
	if err := errors.Join(err, stopProfile(), <-finished); err != nil {
		return turn{}, err
	}

	var waits []time.Duration
	cycles, passed := 0, 0
	for _, w := range workers {
		waits = append(waits, w.waits...)
		cycles += w.cycles
		passed += w.passed
	}
	slices.Sort(waits)
	return turn{
		cycles:    float64(cycles) / elapsed.Seconds(),
		passed:    float64(passed) / float64(cycles),
		p99:       waits[len(waits)*99/100],
		clientCPU: client / time.Duration(cycles),
		serverCPU: server / time.Duration(cycles),
		allocs:    float64(allocs) / float64(cycles),
	}, nil
}

// addresses returns the host:port of each server, or its URL if a client must log in.
func addresses(servers []*testbed.Server) (all []string) {
	for _, s := range servers {
		all = append(all, cmp.Or(s.PostgresURL(), s.Addr()))
	}
	return all
}

// newNames returns a mutex that locks a new name each time. The names have the same form for all
// contestants, and no two turns share one.
func newNames(c *client) mutex {
	prefix, n := rand.Text()[:12], 0
	var current mutex
	return mutex{
		lock: func(ctx context.Context) (err error) {
			n++
			if current, err = c.mutex(prefix + "-" + strconv.Itoa(n)); err != nil {
				return err
			}
			return current.lock(ctx)
		},
		unlock: func(ctx context.Context) error { return current.unlock(ctx) },
	}
}

// together calls f for all workers at the same time. It returns the first error, which also
// ends the calls of the other workers.
func together(ctx context.Context, workers []*worker, f func(*worker, context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for _, w := range workers {
		wg.Go(func() {
			if err := f(w, ctx); err != nil {
				cancel(err)
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// A worker locks and unlocks in a loop.
type worker struct {
	id      int32 // not 0
	mutex   mutex
	holders *exclusion.Holders // of its lock
	last    *atomic.Int32      // the worker that had the lock last
	phase   *atomic.Int32
	work    time.Duration

	waits  []time.Duration
	cycles int
	passed int         // cycles that followed one of another worker
	whole  atomic.Bool // a cycle was measured from its start to its end
}

func (w *worker) hasResult() bool { return w.whole.Load() }

// loop ends when the turn is over. A worker that waits at that moment first gets the lock,
// so that its wait counts in full.
func (w *worker) loop(ctx context.Context) error {
	for w.phase.Load() != done {
		if err := w.cycle(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (w *worker) cycle(ctx context.Context) error {
	began, measured := time.Now(), w.phase.Load() == measuring
	if err := w.mutex.lock(ctx); err != nil {
		return err
	}
	if measured {
		w.waits = append(w.waits, time.Since(began))
	}
	overlap := w.holders.Enter()
	passed := w.last.Swap(w.id) != w.id
	runtime.Gosched() // without a pause, two holders would hardly ever overlap
	w.pause()
	w.holders.Leave()
	if overlap != nil {
		return overlap
	}
	if err := w.mutex.unlock(ctx); err != nil {
		return err
	}
	if w.phase.Load() == measuring {
		w.cycles++
		w.whole.Store(measured)
		if passed {
			w.passed++
		}
	}
	w.pause()
	return nil
}

// pause stands for work that waits for a database. It leaves the cores to the other workers.
func (w *worker) pause() {
	if w.work > 0 {
		precise.SleepUntil(time.Now().Add(w.work))
	}
}

// startProfile writes a CPU profile to file until stop is called. It does nothing if file
// is empty.
func startProfile(file string) (stop func() error, err error) {
	stop = func() error { return nil }
	if file == "" {
		return stop, nil
	}
	f, err := os.Create(file)
	if err != nil {
		return stop, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return f.Close, err
	}
	return func() error { pprof.StopCPUProfile(); return f.Close() }, nil
}

// allocations returns how many heap objects this process has allocated.
func allocations() uint64 {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.Mallocs
}

// serverCPU returns the CPU time that the servers have used, or 0 if it is unknown.
func serverCPU(servers []*testbed.Server) time.Duration {
	if len(servers) > 0 && servers[0].PostgresURL() != "" { // its child processes do the work
		return 0
	}
	return testbed.ServerCPU(servers)
}

// clientCPU returns the CPU time that this process has used.
func clientCPU() time.Duration {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
