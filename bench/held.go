package bench

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

// Held measures what held locks cost, on one backend after another, and writes a table to w.
// A client with the default options acquires n locks, holds them for the time d, and is closed.
// Then, on new servers, n clients hold one lock each for d, but at most 500 clients for a minute.
//
// The servers' memory is known only if they run as local processes. ZooKeeper also needs jcmd, and
// etcd needs ETCD_ENABLE_PPROF=true in the environment.
//
// A backend fails if a lock is lost, if Close returns an error, or if a second client finds a
// name free before Close or taken after it. The table leaves such a backend out.
func Held(ctx context.Context, w io.Writer, backends []string, n int, d time.Duration) error {
	var costs []heldCost
	var failures error
	for _, backend := range backends {
		cost, err := heldBackend(ctx, backend, n, d)
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s: %w", title(backend), err))
			continue
		}
		costs = append(costs, cost)
	}
	if len(costs) == 0 {
		return failures
	}
	return errors.Join(failures, writeHeld(w, costs))
}

// heldBackend makes both runs of Held. They do not share servers, since the cleanup after the first
// would hide memory that the second needs.
func heldBackend(ctx context.Context, backend string, n int, d time.Duration) (cost heldCost, err error) {
	wait := func(d time.Duration) func() error { return func() error { return sleep(ctx, d) } }
	names := numbered("held-"+rand.Text()[:8], n)
	err = heldServers(ctx, backend, func(t *target) (err error) {
		cost, err = holdMany(ctx, t, t.heldSize, names, wait(d))
		return err
	})
	if err != nil {
		return cost, err
	}
	err = heldServers(ctx, backend, func(t *target) (err error) {
		cost.clients, err = heldClients(ctx, t, t.heldSize, names[:min(n, heldMaxClients)], wait(min(d, heldIdleTime)), wait(min(d, heldClientsTime)))
		return err
	})
	return cost, err
}

// heldServers starts the servers of a backend, calls f, and stops them.
func heldServers(ctx context.Context, backend string, f func(*target) error) (err error) {
	// This is ZooKeeper's usual tick. That of the testbed would limit the TTL to 10 s.
	s := servers{log: io.Discard, zookeeper: []testbed.Option{testbed.Tick(2 * time.Second)}}
	defer func() { err = errors.Join(err, s.close()) }()
	t, err := s.start(ctx, backend)
	if err != nil {
		return err
	}
	// The first lock makes the servers load scripts and classes, which is no cost of each lock.
	c, err := t.dial(ctx)
	if err != nil {
		return err
	}
	err = distlock.Do(ctx, c, "held-"+rand.Text()[:8], func(context.Context, *distlock.Lock) error { return nil }, distlock.WithWait(time.Minute))
	if err := errors.Join(err, c.Close()); err != nil {
		return err
	}
	return f(t)
}

// A heldCost is the result of Held for one backend.
type heldCost struct {
	backend    string
	heap       int // bytes per lock, including its share of the client and the connections
	goroutines int // of the client and the connections

	locking, holding, closing, checking usage

	held, released heldSize // per name, before and after Close
	clients        heldClientsCost
}

// holdMany locks all names, calls hold, and closes the client.
func holdMany(ctx context.Context, t *target, size heldGauge, names []string, hold func() error) (heldCost, error) {
	cost := heldCost{backend: t.backend}
	empty, err := size(ctx)
	if err != nil {
		return cost, err
	}
	locks := make([]*distlock.Lock, len(names))
	heap, goroutines := liveHeap(), runtime.NumGoroutine()
	c, err := t.dial(ctx)
	if err != nil {
		return cost, err
	}
	defer c.Close()
	cost.locking, err = t.measure(func() error {
		return forEach(ctx, len(names), func(ctx context.Context, i int) (err error) {
			locks[i], err = c.Lock(ctx, names[i], distlock.WithWait(time.Minute))
			return err
		})
	})
	if err != nil {
		return cost, err
	}
	if cost.holding, err = t.measure(hold); err != nil {
		return cost, err
	}
	cost.heap, cost.goroutines = (liveHeap()-heap)/len(names), runtime.NumGoroutine()-goroutines
	full, err := size(ctx)
	if err != nil {
		return cost, err
	}

	notTaken := t.expect(ctx, names, true)
	for _, l := range locks {
		if err := l.Err(); err != nil {
			return cost, errors.Join(err, notTaken)
		}
	}
	if notTaken != nil {
		return cost, notTaken
	}
	if cost.closing, err = t.measure(c.Close); err != nil {
		return cost, err
	}
	left, err := size(ctx)
	if err != nil {
		return cost, err
	}
	cost.held, cost.released = full.growth(empty, len(names)), left.growth(empty, len(names))
	cost.checking, err = t.measure(func() error { return t.expect(ctx, names, false) })
	return cost, err
}

// expect checks with a new client that all names are taken, or that all are free.
func (t *target) expect(ctx context.Context, names []string, taken bool) error {
	c, err := t.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return forEach(ctx, len(names), func(ctx context.Context, i int) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		free := false
		err := persist(ctx, func(ctx context.Context) (err error) {
			free, err = t.isFree(ctx, c, names[i])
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
func (t *target) isFree(ctx context.Context, c *distlock.Client, name string) (bool, error) {
	if t.backend != "zookeeper" {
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
	for first := range manyContenders {
		wg.Go(func() {
			for i := first; i < n && ctx.Err() == nil; i += manyContenders {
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

// A usage is what one step has cost, summed over all servers.
type usage struct {
	took, clientCPU, serverCPU time.Duration
	requests, roundTrips       int64 // a Redis pipeline is one round trip with many requests
}

// measure calls f and returns what this process and the servers have used meanwhile.
func (t *target) measure(f func() error) (u usage, err error) {
	before, pipelined := t.requests(), t.pipelined.Load()
	client, server, start := testbed.ProcessCPU(os.Getpid()), testbed.ServerCPU(t.servers), time.Now()
	if err := f(); err != nil {
		return u, err
	}
	u.took = time.Since(start)
	u.clientCPU, u.serverCPU = testbed.ProcessCPU(os.Getpid())-client, testbed.ServerCPU(t.servers)-server
	u.requests = t.requests() - before
	u.roundTrips = u.requests - (t.pipelined.Load() - pipelined)
	return u, nil
}

func (u usage) perSecond(n int64) string { return count(float64(n) / u.took.Seconds()) }

// ofCore formats a CPU time as a share of one core.
func (u usage) ofCore(cpu time.Duration) string {
	if cpu == 0 {
		return "–" // unknown, or too short to measure
	}
	return percent(cpu.Seconds() / u.took.Seconds())
}

// writeHeld writes a Markdown table with a column for each backend.
func writeHeld(w io.Writer, costs []heldCost) error {
	table := tabwriter.NewWriter(w, 0, 0, 1, ' ', 0)
	row := func(label string, cell func(heldCost) string) {
		cells := []string{label}
		for _, c := range costs {
			cells = append(cells, cell(c))
		}
		fmt.Fprintf(table, "| %s\t|\n", strings.Join(cells, "\t| "))
	}
	row("", func(c heldCost) string { return title(c.backend) })
	row("---", func(heldCost) string { return "---" })
	row("time to lock all", func(c heldCost) string { return dur(c.locking.took) })
	row("heap per lock, bytes", func(c heldCost) string { return count(float64(c.heap)) })
	row("goroutines", func(c heldCost) string { return thousands(c.goroutines) })
	row("holding: requests/s", func(c heldCost) string { return c.holding.perSecond(c.holding.requests) })
	row("holding: round trips/s", func(c heldCost) string { return c.holding.perSecond(c.holding.roundTrips) })
	row("holding: client CPU", func(c heldCost) string { return c.holding.ofCore(c.holding.clientCPU) })
	row("holding: server CPU", func(c heldCost) string { return c.holding.ofCore(c.holding.serverCPU) })
	row("Close: time", func(c heldCost) string { return dur(c.closing.took) })
	row("Close: requests", func(c heldCost) string { return thousands(int(c.closing.requests)) })
	row("Close: round trips", func(c heldCost) string { return thousands(int(c.closing.roundTrips)) })
	row("time to check that all are free", func(c heldCost) string { return dur(c.checking.took) })
	row("server memory per held lock, bytes", func(c heldCost) string { return heldGrowth(c.held.memory) })
	row("server memory per released name, bytes", func(c heldCost) string { return heldGrowth(c.released.memory) })
	row("database per held lock, bytes", func(c heldCost) string { return heldGrowth(c.held.database) })
	row("database per released name, bytes", func(c heldCost) string { return heldGrowth(c.released.database) })
	row("clients with one lock each", func(c heldCost) string { return thousands(c.clients.n) })
	row("clients: connections of each", func(c heldCost) string { return heldGrowth(c.clients.each.sockets) })
	row("clients: server memory for each, bytes", func(c heldCost) string { return heldGrowth(c.clients.each.memory) })
	row("clients: requests/s", func(c heldCost) string { return c.clients.holding.perSecond(c.clients.holding.requests) })
	row("clients: server CPU", func(c heldCost) string { return c.clients.holding.ofCore(c.clients.holding.serverCPU) })
	row("no clients: server CPU", func(c heldCost) string { return c.clients.idle.ofCore(c.clients.idle.serverCPU) })
	return table.Flush()
}
