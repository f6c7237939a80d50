package held

import (
	"context"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/target"
)

// Limits of the second measurement.
const (
	maxClients  = 500 // on Redlock, this process then has 5,000 connections
	clientsTime = time.Minute
	idleTime    = 10 * time.Second
)

// A clientsCost is what clients with one lock each have cost.
type clientsCost struct {
	n             int
	each          target.Size
	idle, holding target.Usage // of the servers without clients, and with them
}

// holdClients calls idle, locks each name with a client of its own, and calls hold. It fails if a
// lock is lost.
func holdClients(ctx context.Context, t *target.Target, size Gauge, names []string, idle, hold func() error) (clientsCost, error) {
	cost := clientsCost{n: len(names)}
	before, err := size(ctx)
	if err != nil {
		return cost, err
	}
	if cost.idle, err = t.Measure(idle); err != nil {
		return cost, err
	}
	conns, _, err := t.DialAll(ctx, len(names))
	if err != nil {
		return cost, err
	}
	defer func() { // all at once, since each Close gives its holder time to stop
		var wg sync.WaitGroup
		for _, c := range conns {
			wg.Go(func() { _ = c.Close() }) // Many checks Close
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
	if cost.holding, err = t.Measure(hold); err != nil {
		return cost, err
	}
	after, err := size(ctx)
	if err != nil {
		return cost, err
	}
	cost.each = after.Growth(before, len(names))
	for _, l := range locks {
		if err := l.Err(); err != nil {
			return cost, err
		}
	}
	return cost, nil
}
