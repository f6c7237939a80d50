package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"runtime"
	"runtime/metrics"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"example.com/distlock"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/bench/internal/workload"
)

const (
	callInterval = 5 // mean seconds between the calls of one Client
	quietPeriod  = 20 * time.Second
)

// A fleet is many Clients that hold one lock each.
type fleet struct {
	target  *target.Target
	dialer  *dialer
	logins  func(context.Context) (float64, error) // so far
	clients []*distlock.Client
	held    []*distlock.Lock
}

func startFleet(ctx context.Context, d *deployment, size int) (f *fleet, err error) {
	f = &fleet{clients: make([]*distlock.Client, size), held: make([]*distlock.Lock, size)}
	if f.target, f.dialer, err = d.target(ctx, ""); err != nil {
		return nil, err
	}
	switch {
	case d.logins != nil:
		f.logins = d.logins
	case f.target.Backend == "postgres": // its login does not show the password
		f.logins = func(context.Context) (float64, error) { return float64(f.dialer.connected.Load()), nil }
	default:
		f.logins = countLogins(f.target)
	}
	var g errgroup.Group
	g.SetLimit(2) // all logins at once would be a disturbance
	for i := range size {
		g.Go(func() (err error) {
			for range 3 { // a login can time out on a busy machine
				if f.clients[i], err = openClient(ctx, f.target); !errors.Is(err, distlock.ErrUnavailable) {
					break
				}
			}
			if err == nil {
				f.held[i], err = f.clients[i].Lock(ctx, newName(), distlock.WithWait(time.Minute))
			}
			return err
		})
	}
	return f, g.Wait()
}

// lost counts the locks that were lost since its last call.
func (f *fleet) lost(load string) figure {
	lost := figure{goal: atMost(load, "lost locks", 0, ""), detail: fmt.Sprint("of ", len(f.held))}
	f.held = slices.DeleteFunc(f.held, func(l *distlock.Lock) bool {
		err := l.Err()
		if err != nil {
			lost.value, lost.cause = lost.value+1, err.Error()
		}
		return err != nil
	})
	return lost
}

// disturbFleet checks that a disturbance does not multiply the load.
func disturbFleet(ctx context.Context, d *deployment, p plan) (all []figure, _ error) {
	changes := slices.DeleteFunc(p.order(), func(c change) bool { return c != pause && c != failover && c != switchOff })
	if len(changes) == 0 {
		return nil, nil
	}
	f, err := startFleet(ctx, d, p.Clients)
	if err != nil {
		return nil, err
	}
	if n, err := f.logins(ctx); err != nil || n < float64(p.Clients) { // a blind count would meet any goal
		return nil, errors.Join(fmt.Errorf("counted only %.0f logins of %d Clients", n, p.Clients), err)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var calls, failed atomic.Int64
	go keepCalling(ctx, max(1, p.Clients/callInterval), func(ctx context.Context) error {
		err := distlock.Do(ctx, f.clients[rand.N(p.Clients)], newName(), noWork, distlock.WithWait(maxWait))
		if calls.Add(1); err != nil {
			failed.Add(1)
		}
		return err
	})
	// A leak for each contended name must outgrow the goal, which rises with the number of Clients.
	go keepCalling(ctx, 5+p.Clients/20, f.contend)
	_ = workload.Sleep(ctx, 12*time.Second) // the first renewals open connections; the next Sleep checks ctx
	calls.Store(0)
	failed.Store(0)
	quiet, err := f.perMinute(ctx, func() error { return workload.Sleep(ctx, quietPeriod) })
	if err != nil {
		return nil, err
	}
	all = append(all, figure{ // a fleet that is in trouble already would be allowed any load
		goal:  atMost(fmt.Sprintf("%d Clients, quiet", p.Clients), "failed calls", 1, percent),
		value: 100 * float64(failed.Load()) / float64(max(1, calls.Load())),
	})
	log.Printf("a quiet minute has %.0f requests, %.0f logins and %.0f new connections", quiet.requests, quiet.logins, quiet.connections)
	for _, c := range changes {
		log.Print(c)
		var middle, end footprint
		var in incident
		got, err := f.perMinute(ctx, func() error {
			var g errgroup.Group
			g.Go(func() (err error) {
				in, err = d.disturb(ctx, c, p.source(c))
				return err
			})
			_ = workload.Sleep(ctx, 20*time.Second) // ctx is checked below
			middle = leastFootprint(ctx, 10*time.Second)
			_ = workload.Sleep(ctx, 20*time.Second)
			end = leastFootprint(ctx, 10*time.Second)
			return errors.Join(g.Wait(), context.Cause(ctx))
		})
		if err != nil {
			return all, fmt.Errorf("%s: %w", c, err)
		}
		each := usual
		if d.allowance != nil {
			each = d.allowance(in)
		}
		load := fmt.Sprintf("%d Clients, %s", p.Clients, c)
		all = append(all,
			againstQuiet(load, "requests", got.requests, quiet.requests, each.requests, p.Clients),
			againstQuiet(load, "logins", got.logins, quiet.logins, each.logins, p.Clients),
			againstQuiet(load, "new connections", got.connections, quiet.connections, each.connections, p.Clients),
			growth(atMost(load, "late growth of goroutines", float64(p.Clients), ""), middle.goroutines, end.goroutines),
			growth(atMost(load, "late growth of memory", float64(p.Clients)/10, " MB"), middle.megabytes, end.megabytes),
			f.lost(load))
		if each.refusals > 0 { // otherwise they have no limit
			all = append(all, againstQuiet(load, "refused connections", got.refusals, quiet.refusals, each.refusals, p.Clients))
		}
		if c == switchOff && f.target.Backend == "redlock" { // internal/test/deployments checks this for the other backends
			all = append(all, f.firstCalls(ctx, load))
		}
	}
	return all, nil
}

// firstCalls counts the new Clients whose first call fails.
func (f *fleet) firstCalls(ctx context.Context, load string) figure {
	all := inBatches(ctx, 40, 1, 400*time.Millisecond, func(int) error {
		c, err := openClient(ctx, f.target)
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.TryLock(ctx, newName())
		return err
	})
	return figure{atMost(load, "failed first calls of new Clients", 0, ""), float64(all.failed()), fmt.Sprint("of ", len(all)), all.firstError()}
}

// contend makes one Client wait for a new name that another one holds briefly.
func (f *fleet) contend(ctx context.Context) error {
	l, err := f.clients[0].Lock(ctx, newName(), distlock.WithWait(maxWait))
	if err != nil {
		return err
	}
	time.AfterFunc(100*time.Millisecond, func() { _ = l.Unlock() }) // the name is not used again
	return distlock.Do(ctx, f.clients[1], l.Name(), noWork, distlock.WithWait(maxWait))
}

// A demand is the work that a fleet gives its servers.
type demand struct{ requests, logins, connections, refusals float64 }

func (f *fleet) demand(ctx context.Context) (d demand, err error) {
	d = demand{requests: float64(f.target.Requests()), connections: float64(f.dialer.connected.Load()), refusals: float64(f.dialer.refused.Load())}
	if f.target.Backend == "postgres" {
		d.requests = float64(f.dialer.writes.Load())
	}
	d.logins, err = f.logins(ctx)
	return d, err
}

// perMinute returns the demand during period, scaled to a minute.
func (f *fleet) perMinute(ctx context.Context, period func() error) (demand, error) {
	before, err := f.demand(ctx)
	if err != nil {
		return demand{}, err
	}
	start := time.Now()
	if err := period(); err != nil {
		return demand{}, err
	}
	minutes := time.Since(start).Minutes()
	after, err := f.demand(ctx)
	return demand{
		(after.requests - before.requests) / minutes, (after.logins - before.logins) / minutes,
		(after.connections - before.connections) / minutes, (after.refusals - before.refusals) / minutes,
	}, err
}

func againstQuiet(load, quantity string, got, quiet, each float64, clients int) figure {
	got, allowed := math.Round(got), math.Round(3*quiet+each*float64(clients))
	return figure{
		goal:   atMost(load, quantity+", against those allowed", 100, percent),
		value:  100 * got / allowed,
		detail: format.Thousands(int(got)) + " of " + format.Thousands(int(allowed)),
	}
}

func growth(g goal, from, to float64) figure {
	return figure{goal: g, value: max(0, to-from), detail: "to " + format.Thousands(int(to))}
}

// A footprint is what this process keeps alive.
type footprint struct{ goroutines, megabytes float64 }

// leastFootprint returns the live heap, and the fewest goroutines during d, which leaves out passing work.
func leastFootprint(ctx context.Context, d time.Duration) footprint {
	least := footprint{goroutines: math.Inf(1)}
	go runtime.GC() // can take minutes if the Clients use all cores
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for range 10 {
		_ = workload.Sleep(ctx, d/10) // the caller checks ctx
		least.goroutines = min(least.goroutines, float64(runtime.NumGoroutine()))
	}
	metrics.Read(live)
	least.megabytes = float64(live[0].Value.Uint64()) / 1e6
	return least
}
