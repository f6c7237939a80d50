package conformance

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
)

// A placer is a Harness that can spread servers and Clients over several sites. Place puts l at one of these sites,
// and delays what it exchanges with the servers of the others by d, until stop is called. So each server hears
// another Client first, which a Delayer cannot bring about.
type placer interface {
	Place(t testing.TB, l *distlock.Client, site, sites int, d time.Duration) (stop func())
}

// races lets Clients race for free locks, as replicas do whose schedulers start the same job.
func (e *env) races() {
	const contenders, rounds = 3, 12
	ls := e.lockers(contenders)
	for _, l := range ls {
		e.unlock(e.take(l, e.name("warm-up")))
	}
	for _, distance := range []time.Duration{0, 2 * time.Millisecond, 50 * time.Millisecond} {
		stop, won := e.spread(ls, distance), 0
		for round := range rounds {
			if e.race(ls, e.name(fmt.Sprint(distance, "/", round)), distance/2) {
				won++
			}
		}
		stop()
		if won < rounds*3/4 {
			e.unlessStalled().Fatalf("at a distance of %v, only %d of %d races for a free lock had a winner", distance, won, rounds)
		}
	}
}

// spread gives the Clients unequal distances of up to d from the servers, if the harness can do that.
func (e *env) spread(ls []*distlock.Client, d time.Duration) (stop func()) {
	e.Helper()
	var stops []func()
	for i, l := range ls {
		switch h := e.h.(type) {
		case placer:
			stops = append(stops, h.Place(e.unlessStalled(), l, i, len(ls), d))
		case Delayer:
			if delay := d * time.Duration(i) / time.Duration(len(ls)); delay > 0 {
				stops = append(stops, h.Delay(e.unlessStalled(), l, delay))
			}
		}
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// race calls TryLock on all Clients within the time skew, and reports whether one has acquired the lock.
func (e *env) race(ls []*distlock.Client, name string, skew time.Duration) (won bool) {
	e.Helper()
	locks, errs := make([]*distlock.Lock, len(ls)), make([]error, len(ls))
	begin := make(chan struct{})
	var wg sync.WaitGroup
	for i, l := range ls {
		wg.Go(func() {
			<-begin
			time.Sleep(rand.N(skew + 1))
			locks[i], errs[i] = l.TryLock(e.ctx, name)
		})
	}
	close(begin)
	wg.Wait()
	winners := slices.DeleteFunc(locks, func(lk *distlock.Lock) bool { return lk == nil })
	switch err := errors.Join(errs...); {
	case len(winners) > 1:
		e.overlap(name, "%d of %d TryLocks got the lock", len(winners), len(ls))
	case len(winners) == 1:
		e.unlock(winners[0])
	case errors.Is(err, context.DeadlineExceeded): // that call may have had the lock at the backend
	case errors.Is(err, distlock.ErrHeld):
		var t testing.TB = e
		if slices.ContainsFunc(errs, func(err error) bool { return !inContract(err) }) {
			t = e.unlessStalled()
		}
		t.Fatalf("nobody has acquired a free lock, but TryLock returned ErrHeld:\n%v", err)
	}
	return len(winners) == 1
}
