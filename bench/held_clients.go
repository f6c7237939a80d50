package bench

import (
	"context"
	"sync"
	"time"

	"example.com/distlock"
)

// Limits of the second run of Held.
const (
	heldMaxClients  = 500 // on Redlock, this process then has 5,000 connections
	heldClientsTime = time.Minute
	heldIdleTime    = 10 * time.Second
)

// A heldClientsCost is what clients with one lock each have cost.
type heldClientsCost struct {
	n             int
	each          heldSize
	idle, holding usage // of the servers without clients, and with them
}

// heldClients calls idle, locks each name with a client of its own, and calls hold. It fails if a
// lock is lost.
func heldClients(ctx context.Context, t *target, size heldGauge, names []string, idle, hold func() error) (heldClientsCost, error) {
	cost := heldClientsCost{n: len(names)}
	before, err := size(ctx)
	if err != nil {
		return cost, err
	}
	if cost.idle, err = t.measure(idle); err != nil {
		return cost, err
	}
	conns, _, err := t.dialAll(ctx, len(names))
	if err != nil {
		return cost, err
	}
	defer func() { // all at once, since each Close gives its holder 0.3 s to stop
		var wg sync.WaitGroup
		for _, c := range conns {
			wg.Go(func() { _ = c.Close() }) // the first run of Held checks Close
		}
		wg.Wait()
	}()
	// One after another, so that no client opens more connections because a busy server is late.
	locks := make([]*distlock.Lock, len(names))
	for i, c := range conns {
		if locks[i], err = c.Lock(ctx, names[i], distlock.WithWait(time.Minute)); err != nil {
			return cost, err
		}
	}
	if cost.holding, err = t.measure(hold); err != nil {
		return cost, err
	}
	after, err := size(ctx)
	if err != nil {
		return cost, err
	}
	cost.each = after.growth(before, len(names))
	for _, l := range locks {
		if err := l.Err(); err != nil {
			return cost, err
		}
	}
	return cost, nil
}
