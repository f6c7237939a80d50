package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"example.com/distlock"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/bench/internal/workload"
	"example.com/distlock/internal/harness/faultproxy"
)

// capacity is that of throttled servers, in locks per second.
const capacity = 300

// The sizes of closed loops. Backends that batch requests need many callers to reach their peak.
const fewCallers, manyCallers = 16, 160

// flood measures whether held locks and the Client survive ten times the servers' capacity.
func flood(ctx context.Context, t *target.Target) ([]figure, error) {
	const load, ttl, length = "ten times the servers' capacity", 10 * time.Second, 15 * time.Second
	c, err := dialThrottled(ctx, t, distlock.WithTTL(ttl))
	if err != nil {
		return nil, err
	}
	defer c.close()
	peak, err := c.peakRate(ctx)
	if err != nil {
		return nil, err
	}
	locks := make([]*distlock.Lock, 100)
	for i := range locks {
		if locks[i], err = c.Lock(ctx, newName(), distlock.WithWait(ttl)); err != nil {
			return nil, err
		}
	}
	var g errgroup.Group
	g.Go(func() error { // the light load must not wait for the last of these calls
		_, err := stream(ctx, 10*peak, length, cycle(c.Client, maxWait))
		return err
	})
	_ = workload.Sleep(ctx, length) // the streams end with ctx too
	after, err := stream(ctx, peak/2, recoveryTo, cycle(c.Client, maxWait))
	err = errors.Join(err, g.Wait())

	c.set((*faultproxy.Proxy).Heal) // lets Unlock reach the servers
	unlocked := make(chan error)
	for _, l := range locks {
		go func() { unlocked <- l.Unlock() }()
	}
	lost := figure{goal: atMost(load, "lost of 100 held locks", 0, ""), detail: "at " + format.Count(10*peak) + "/s"}
	for range locks {
		if err := <-unlocked; errors.Is(err, distlock.ErrNotHeld) {
			lost.value++
			lost.cause = err.Error()
		}
	}
	return []figure{lost, recovery(load, after, 0)}, err
}

// peakRate returns the most successes per second in closed loops with few and with many callers.
func (c *client) peakRate(ctx context.Context) (peak float64, err error) {
	for _, n := range []uint64{fewCallers, manyCallers} {
		all, err := repeat(ctx, n, 1500*time.Millisecond, cycle(c.Client, time.Minute))
		if err != nil {
			return 0, fmt.Errorf("measuring the peak rate: %w", err)
		}
		last := all[len(all)-1]
		peak = max(peak, float64(len(all)-all.failed())/(last.began+last.took).Seconds())
	}
	return peak, nil
}

// dialThrottled returns a client whose proxies pass the requests for about capacity locks a second.
func dialThrottled(ctx context.Context, t *target.Target, opts ...distlock.Option) (*client, error) {
	const sample = 30 // calls
	if t.Backend == "etcd" {
		t = t.Member(0) // a cluster has one capacity for writes, but each proxy has its own rate
	}
	c, err := dial(ctx, t, nearRoundTrip, opts...)
	if err != nil {
		return nil, err
	}
	var sent [2]int64 // the first sample includes the cost of connecting
	for i := range sent {
		for range sample {
			if err := manyNames(ctx, c.Client, 1); err != nil {
				c.close()
				return nil, err
			}
		}
		sent[i] = c.proxies.MaxRequestBytes()
	}
	c.set(func(p *faultproxy.Proxy) { p.Throttle(int(sent[1]-sent[0]) * capacity / sample) })
	return c, nil
}
