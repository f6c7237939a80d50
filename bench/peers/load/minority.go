package main

import (
	"context"
	"fmt"
	"time"

	"example.com/distlock/bench/internal/workload"
)

// minorityOff checks that Clients tolerate the loss of as many machines as their deployment does.
func minorityOff(ctx context.Context, d *deployment, p plan) ([]figure, error) {
	const load, holders, newClients = "a minority is switched off", 20, 40
	f, err := startFleet(ctx, d, holders)
	if err != nil {
		return nil, err
	}
	r := p.source(switchOff)
	// The wait lets the locks reach the replicas, and varies the time to their next renewal.
	if err := workload.Sleep(ctx, between(r, "held for", 2*time.Second, 12*time.Second)); err != nil {
		return nil, err
	}
	if _, err := d.disturb(ctx, switchOff, r); err != nil {
		return nil, err
	}
	expiry := time.Now().Add(defaultTTL) // of any lock that is not renewed again
	if err := awaitGrants(ctx, f.clients[0]); err != nil {
		return nil, err
	}
	first := inBatches(ctx, newClients, 1, 400*time.Millisecond, func(int) error {
		c, err := openClient(ctx, f.target)
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.TryLock(ctx, newName())
		return err
	})
	if err := workload.Sleep(ctx, time.Until(expiry)); err != nil {
		return nil, err
	}
	return []figure{{
		goal:   atMost(load, "failed first calls of new Clients", 0, ""),
		value:  float64(first.failed()),
		detail: fmt.Sprint("of ", newClients),
		cause:  first.firstError(),
	}, f.lost(load)}, nil
}
