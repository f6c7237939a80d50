package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/bench/internal/workload"
	"example.com/distlock/internal/harness/faultproxy"
)

const (
	serviceRate = 100              // calls a second; half as many would pass a throttle that is stuck
	adaptation  = 10 * time.Second // from a change to the comparison
	comparison  = 4 * time.Second
)

// A service has a Client that lives through all changes.
type service struct {
	deployment *deployment
	target     *target.Target
	network    *faultproxy.Proxy
	old        *distlock.Client
	hangUps    atomic.Int64 // percentage of the callers
}

// oldAgainstNew checks that an old Client is as good as a new one after each change.
func oldAgainstNew(ctx context.Context, d *deployment, p plan) (all []figure, failures error) {
	t, via, err := d.target(d.busyParams)
	if err != nil {
		return nil, err
	}
	s := &service{deployment: d, target: t, network: faultproxy.NewDialer()}
	via.next = s.network.Dial
	if s.old, err = openClient(ctx, t); err != nil {
		return nil, err
	}
	if err := awaitGrants(ctx, s.old); err != nil {
		return nil, err
	}
	for _, c := range p.order() {
		if (c == fullShard || c == deadShard) && len(d.shards) == 1 {
			continue
		}
		log.Print(c)
		figures, err := s.undergo(ctx, c, p.source(c))
		if ctx.Err() != nil {
			return all, errors.Join(failures, context.Cause(ctx))
		}
		if all = append(all, figures...); err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s: %w", c, err))
		}
	}
	return all, failures
}

// undergo makes a change while the old Client is at work, and then compares it with a new one.
func (s *service) undergo(ctx context.Context, c change, r *rand.Rand) (figures []figure, err error) {
	var traffic sync.WaitGroup
	defer traffic.Wait()
	busy, stop := context.WithCancel(ctx)
	defer stop()
	traffic.Go(func() {
		keepCalling(busy, serviceRate, func(ctx context.Context) error { return s.call(ctx, s.old, newName(), rand.N(100)) })
	})

	load, calls, batch := "old Client, "+string(c), int(serviceRate*comparison.Seconds()), 1
	switch c {
	case latencyUp:
		s.network.Delay(between(r, "round trip", 50*time.Millisecond, 80*time.Millisecond) / 2)
	case latencyDown:
		s.network.Delay(between(r, "round trip", 0, 5*time.Millisecond) / 2)
	case jitter:
		s.network.Jitter(between(r, "each way, up to", 5*time.Millisecond, 15*time.Millisecond))
	case hangUps:
		s.hangUps.Store(int64(between(r, "percentage of the callers", 20, 30)))
	case bursts:
		stop()
		batch = between(r, "calls at once", 50, 100)
		calls = 2 * batch
	case slowHolder:
		overtaken := figure{goal: atMost(load, "patient waiters that fail or are overtaken", 0, "")}
		overtaken.value, err = s.waitForRival(ctx, between(r, "holds for", 2500*time.Millisecond, 4*time.Second))
		figures = append(figures, overtaken)
	case failover, switchOff:
		_, err = s.deployment.disturb(ctx, c, r)
		err = errors.Join(err, workload.Sleep(ctx, s.deployment.downtime))
	case pause, fullShard, deadShard:
		_, err = s.deployment.disturb(ctx, c, r)
	}
	if err != nil {
		return nil, err
	}

	// The new Client connects before the comparison, or its slow first calls would excuse failures of the old one.
	const connecting = 4 * time.Second
	adapted := time.Now().Add(adaptation)
	_ = workload.Sleep(ctx, adaptation-connecting) // the caller checks ctx
	young, err := openClient(ctx, s.target)
	if err != nil {
		return figures, err
	}
	defer young.Close()
	for range 8 {
		traffic.Go(func() { _ = distlock.Do(ctx, young, newName(), noWork, distlock.WithWait(connecting)) }) // its shard may be broken
	}
	_ = workload.Sleep(ctx, time.Until(adapted))
	stop()

	// Both get the same names, and so the same shards. They begin half the list apart, so that they do not contend.
	names := newNames(calls)
	play := func(client *distlock.Client, first int) outcomes {
		return inBatches(ctx, calls, batch, comparison/time.Duration(calls/batch), func(i int) error {
			i = (first + i) % calls
			return s.call(ctx, client, names[i], i*37%100) // spreads the ranks evenly
		})
	}
	ofNew := make(chan outcomes)
	go func() { ofNew <- play(young, calls/2) }()
	f, err := excessFailures(load, play(s.old, 0), <-ofNew)
	return append(figures, f), err
}

func excessFailures(load string, ofOld, ofNew outcomes) (f figure, err error) {
	f = figure{
		goal:  atMost(load, "more failed calls than a new Client", 1, percent),
		value: 100 * float64(max(0, ofOld.failed()-ofNew.failed())) / float64(len(ofOld)),
		cause: ofOld.firstError(),
	}
	if ofNew.failed() > 0 {
		f.detail = "new: " + f.goal.format(ofNew.percentFailed())
	}
	if ofNew.percentFailed() > 80 { // two broken shards of three explain less
		err = fmt.Errorf("the new Client fails too often for a comparison: %s", ofNew.firstError())
	}
	return f, err
}

// call takes and releases a lock. Callers have a rank from 0 to 99. The lowest ones hang up within two round trips,
// which is no failure.
func (s *service) call(ctx context.Context, c *distlock.Client, name string, rank int) error {
	if int64(rank) >= s.hangUps.Load() {
		return distlock.Do(ctx, c, name, noWork, distlock.WithWait(maxWait))
	}
	ctx, hangUp := context.WithCancel(ctx)
	time.AfterFunc(rand.N(4*s.network.Faults().Delay+time.Millisecond), hangUp)
	_ = distlock.Do(ctx, c, name, noWork, distlock.WithWait(maxWait))
	return nil
}

// waitForRival lets callers of the old Client ask for a name while another Client holds it. Those that time out
// try again, patiently. It returns how many of these fail, or get the lock after one that came later.
func (s *service) waitForRival(ctx context.Context, hold time.Duration) (overtaken float64, err error) {
	const interval = 150 * time.Millisecond
	name := newName()
	rival, err := occupy(ctx, s.target, name, 1)
	if err != nil {
		return 0, err
	}
	time.AfterFunc(hold, func() { _ = rival.Close() }) // if the release fails, the lock expires
	var mu sync.Mutex
	var latest time.Time // arrival of a caller that has had the lock
	all := inBatches(ctx, int(hold/interval), 1, interval, func(int) error {
		if distlock.Do(ctx, s.old, name, noWork, distlock.WithWait(maxWait)) == nil {
			return nil
		}
		arrived := time.Now()
		return distlock.Do(ctx, s.old, name, func(context.Context, *distlock.Lock) error {
			mu.Lock()
			defer mu.Unlock()
			if arrived.After(latest) {
				latest = arrived
			} else if latest.Sub(arrived) > interval/2 { // the scheduler can swap closer ones
				overtaken++
			}
			return nil
		}, distlock.WithWait(30*time.Second))
	})
	return overtaken + float64(all.failed()), nil
}
