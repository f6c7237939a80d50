//go:build deployments

package deployments

import (
	"cmp"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/test/expect"
)

var fleetFlag = flag.Int("fleet", 0, "the number of Clients in TestFleet; 0 means 200, or as many as the machine can serve in time")

const usualFleet = 200

// A fleet is many Clients that hold one lock each. Each takes another about every five seconds, and two of them contend.
type fleet struct {
	meter
	held          holders
	ttl           time.Duration
	names         atomic.Int64
	calls, failed atomic.Int64
}

// A fleetSetup is a deployment with TLS and logins, and what happens to it.
type fleetSetup struct {
	deployment
	disturbances []disturbance
	size         int // 0 means usualFleet

	// Only etcd sets these. Elsewhere each login needs a new connection.
	logins    func(*testing.T) float64 // so far
	ownClient func() *distlock.Client  // for the half of the Clients that have no URL
}

// A disturbance returns what it may add for the average Client.
type disturbance struct {
	name  string
	cause func(*testing.T) demand
}

// A demand is the work that Clients give their servers.
type demand struct{ requests, logins, connections, refusals float64 }

// In the minute that begins with a disturbance, a fleet may cause three times the demand of a quiet minute, plus what
// the disturbance allows for each Client. It must keep its locks, and its process must not go on growing.
func TestFleet(t *testing.T) {
	skipWithRaceDetector(t)
	for _, r := range fleetRows {
		t.Run(r.name, func(t *testing.T) {
			f := new(fleet)
			s := r.start(t, &f.meter)
			size := cmp.Or(*fleetFlag, s.size, usualFleet)
			f.start(t, s, size)
			quiet := f.quietMinute(t, s)
			for _, d := range s.disturbances {
				t.Run(d.name, func(t *testing.T) {
					var each demand
					got := f.perMinute(t, s, func() {
						began := time.Now()
						each = d.cause(t)
						checkLateGrowth(t, began, size)
					})
					check := func(what string, got, quiet, each float64) {
						limit := 3*quiet + each*float64(size)
						if t.Logf("%.0f %s, of %.0f allowed", got, what, limit); got > limit {
							t.Errorf("too many %s", what)
						}
					}
					check("requests", got.requests, quiet.requests, each.requests)
					check("new connections", got.connections, quiet.connections, each.connections)
					if s.logins != nil {
						check("logins", got.logins, quiet.logins, each.logins)
					}
					if each.refusals > 0 { // otherwise they have no limit
						check("refused connections", got.refusals, quiet.refusals, each.refusals)
					}
					f.held.checkRenewed(t, f.ttl, "after a minute")
					f.held = slices.DeleteFunc(f.held, func(l *distlock.Lock) bool { return l.Err() != nil })
				})
			}
		})
	}
}

func skipWithRaceDetector(t *testing.T) {
	if expect.RaceEnabled() {
		t.Skip("with the race detector, so many calls in one process would starve each other on two cores")
	}
}

// start opens the Clients one by one, since all logins at once would be a disturbance. They call until the test ends.
func (f *fleet) start(t *testing.T, s fleetSetup, size int) {
	url, clients := s.url(t), make([]*distlock.Client, size)
	for i := range clients {
		if s.ownClient != nil && i%2 == 1 {
			clients[i] = s.ownClient()
		} else {
			clients[i] = f.open(t, url)
		}
		f.held = append(f.held, keep(t, clients[i], fmt.Sprint("held-", i)))
	}
	f.ttl = ttlOf(t, s)

	var running sync.WaitGroup
	t.Cleanup(func() {
		running.Wait()
		for _, c := range clients { // at once, since each may wait for a server that is switched off
			running.Go(func() { _ = c.Close() })
		}
		running.Wait()
	})
	newName := func() string { return fmt.Sprint("order-", f.names.Add(1)) }
	running.Go(func() {
		stream(t.Context(), max(1, size/5), func() {
			f.calls.Add(1)
			if takeBriefly(t, clients[rand.N(size)], newName()) != nil {
				f.failed.Add(1)
			}
		})
	})
	// A leak for each contended name must outgrow its limit, which rises with the number of Clients.
	running.Go(func() {
		stream(t.Context(), 5+size/20, func() {
			if l, err := clients[0].Lock(t.Context(), newName(), distlock.WithWait(time.Second)); err == nil {
				time.AfterFunc(100*time.Millisecond, func() { _ = l.Unlock() }) // the name is not used again
				_ = takeBriefly(t, clients[size-1], l.Name())
			}
		})
	})
}

// quietMinute returns the demand without a disturbance.
func (f *fleet) quietMinute(t *testing.T, s fleetSetup) demand {
	time.Sleep(12 * time.Second) // the first renewals open connections
	f.calls.Store(0)
	f.failed.Store(0)
	quiet := f.perMinute(t, s, func() { time.Sleep(20 * time.Second) })
	t.Logf("%d Clients, in a quiet minute: %.0f requests, %.0f logins, %.0f new connections", len(f.held), quiet.requests, quiet.logins, quiet.connections)
	if failed, calls := f.failed.Load(), f.calls.Load(); 100*failed > calls { // such a fleet would be allowed any demand
		t.Fatalf("%d of %d calls have failed without a disturbance", failed, calls)
	}
	if all, size := f.demand(t, s), float64(len(f.held)); min(quiet.requests, all.connections) < size || s.logins != nil && all.logins < size {
		t.Fatalf("the counts miss some of the traffic: %+v", all)
	}
	return quiet
}

// demand returns the demand so far.
func (f *fleet) demand(t *testing.T, s fleetSetup) demand {
	d := demand{requests: float64(f.requests.Load()), connections: float64(f.connections.Load()), refusals: float64(f.refusals.Load())}
	if s.logins != nil {
		d.logins = s.logins(t)
	}
	return d
}

// perMinute returns the demand while period runs, scaled to a minute.
func (f *fleet) perMinute(t *testing.T, s fleetSetup, period func()) demand {
	before, began := f.demand(t, s), time.Now()
	period()
	after, minutes := f.demand(t, s), time.Since(began).Minutes()
	return demand{
		requests: (after.requests - before.requests) / minutes, logins: (after.logins - before.logins) / minutes,
		connections: (after.connections - before.connections) / minutes, refusals: (after.refusals - before.refusals) / minutes,
	}
}

// checkLateGrowth returns a minute after began. In its second half, the process may grow by a goroutine and 100 kB for
// each Client.
func checkLateGrowth(t *testing.T, began time.Time, clients int) {
	time.Sleep(time.Until(began.Add(20 * time.Second)))
	goroutines, heap := footprint()
	time.Sleep(time.Until(began.Add(50 * time.Second)))
	if laterGoroutines, laterHeap := footprint(); laterGoroutines > goroutines+clients || laterHeap > heap+100_000*uint64(clients) {
		t.Errorf("the process has grown from %d to %d goroutines, and from %d to %d bytes", goroutines, laterGoroutines, heap, laterHeap)
	}
}

// footprint returns the fewest goroutines within ten seconds, which leaves out passing work, and the live heap.
func footprint() (goroutines int, heap uint64) {
	goroutines = math.MaxInt
	for range 10 {
		time.Sleep(time.Second)
		goroutines = min(goroutines, runtime.NumGoroutine())
	}
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return goroutines, stats.HeapAlloc
}
