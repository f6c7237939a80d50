package main

import (
	"cmp"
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
	maxRelease  = 5 * time.Second // for the plain recipe
)

// A service has a Client and the plain recipe, which both live through all changes.
type service struct {
	deployment    *deployment
	target        *target.Target
	network       *faultproxy.Proxy
	delay, jitter time.Duration // of the network, from the changes that last
	client        *distlock.Client
	plain         lockFunc
	hangUps       atomic.Int64 // percentage of the callers
}

// againstPlain checks that a Client is as good as the plain recipe after each change.
func againstPlain(ctx context.Context, d *deployment, p plan) (all []figure, failures error) {
	t, via, err := d.target(ctx, d.busyParams)
	if err != nil {
		return nil, err
	}
	s := &service{deployment: d, target: t, network: faultproxy.NewDialer()}
	via.next = s.network.Dial
	if s.client, err = openClient(ctx, t); err != nil {
		return nil, err
	}
	if err := awaitGrants(ctx, s.client); err != nil {
		return nil, err
	}
	if s.plain, err = openPlain(ctx, d, t.URL); err != nil {
		return nil, fmt.Errorf("opening the plain recipe: %w", err)
	}
	// One caller connects first, since a stream would begin with hundreds of handshakes.
	if _, err := repeat(ctx, 1, 3*time.Second, func(ctx context.Context) error { return s.plain.cycle(ctx, newName()) }); err != nil {
		return nil, fmt.Errorf("the plain recipe: %w", err)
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

// undergo makes a change while the Client and the plain recipe are at work, and then compares them.
func (s *service) undergo(ctx context.Context, c change, r *rand.Rand) (figures []figure, err error) {
	var background sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		background.Wait()
		s.setLatency(s.delay, s.jitter)
	}()
	busy, stop := context.WithCancel(ctx)
	defer stop()
	for _, lock := range []lockFunc{s.lock, s.plain} {
		background.Go(func() {
			keepCalling(busy, serviceRate, func(ctx context.Context) error { return s.call(ctx, lock, newName(), rand.N(100)) })
		})
	}

	load, calls, batch, length := "old Client, "+string(c), int(serviceRate*comparison.Seconds()), 1, comparison
	switch c {
	case latencyUp:
		s.delay = between(r, "round trip", 50*time.Millisecond, 80*time.Millisecond) / 2
		s.network.Delay(s.delay)
	case latencyDown:
		s.delay = between(r, "round trip", 0, 5*time.Millisecond) / 2
		s.network.Delay(s.delay)
	case jitter:
		s.jitter = between(r, "each way, up to", 5*time.Millisecond, 15*time.Millisecond)
		s.network.Jitter(s.jitter)
	case wideJitter:
		s.setLatency(s.eachWay(100*time.Millisecond), s.eachWay(600*time.Millisecond))
	case waves:
		calls, length = 6*serviceRate, 6*time.Second // spans the second wave
		slow, fast := func() { s.setLatency(s.eachWay(300*time.Millisecond), 0) }, func() { s.setLatency(0, 0) }
		background.Go(func() { pulse(ctx, 3*time.Second, 12*time.Second, slow, fast) })
	case cpuQuota:
		stall := between(r, "stall in every 100 ms", 60*time.Millisecond, 90*time.Millisecond)
		s.setLatency(0, 0)
		background.Go(func() { pulse(ctx, stall, 100*time.Millisecond, s.network.Cut, s.network.Uncut) })
	case idle:
		stop()
		calls, length = 10, time.Second // so few that a failure of the first call misses the goal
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

	_ = workload.Sleep(ctx, adaptation) // the caller checks ctx
	stop()
	ours, plain := s.play(ctx, calls, batch, length)
	return append(figures, excessFailures(load, ours, plain, s.hangUps.Load())), nil
}

func (s *service) setLatency(delay, jitter time.Duration) {
	s.network.Delay(delay)
	s.network.Jitter(jitter)
}

// eachWay returns the delay for a slow round trip, or less where the plain recipe could not keep up. zk.Lock needs five
// round trips for a new name, and PostgreSQL's pool would run out of connections.
func (s *service) eachWay(roundTrip time.Duration) time.Duration {
	if s.target.Backend == "zookeeper" || s.target.Backend == "postgres" {
		roundTrip /= 5
	}
	return roundTrip / 2
}

// pulse calls begin at the start of each period, and end after length, until ctx ends. The last call is to end.
func pulse(ctx context.Context, length, period time.Duration, begin, end func()) {
	for ctx.Err() == nil {
		begin()
		_ = workload.Sleep(ctx, length) // the loop checks ctx
		end()
		_ = workload.Sleep(ctx, period-length)
	}
}

// play gives the Client and the plain recipe the same names at the same times. Their keys differ, so they do not contend.
func (s *service) play(ctx context.Context, calls, batch int, length time.Duration) (ours, plain outcomes) {
	names := newNames(calls)
	with := func(lock lockFunc) outcomes {
		return inBatches(ctx, calls, batch, length/time.Duration(calls/batch), func(i int) error {
			return s.call(ctx, lock, names[i], 99-i*37%100) // spreads the ranks evenly, and the first caller never hangs up
		})
	}
	ofPlain := make(chan outcomes)
	go func() { ofPlain <- with(s.plain) }()
	ours = with(s.lock)
	return ours, <-ofPlain
}

// excessFailures compares two runs in which a percentage of the callers hung up, and so could not fail.
func excessFailures(load string, ours, plain outcomes, hungUp int64) figure {
	f := figure{goal: atMost(load, "more failed calls than the plain recipe", 1, percent), cause: ours.firstError()}
	excused := plain.failed()
	if excused > 0 {
		f.detail = "plain: " + f.goal.format(plain.percentFailed())
		log.Printf("  the plain recipe fails %d calls, and the Client %d; the recipe's first error: %.200q", excused, ours.failed(), plain.firstError())
	}
	if plain.percentFailed() > 0.8*float64(100-hungUp) { // two broken shards of three explain less
		excused = 0
		f.detail += ", not subtracted"
	}
	f.value = 100 * float64(max(0, ours.failed()-excused)) / float64(len(ours))
	return f
}

// lock is the Client's lockFunc. Half of the calls use TryLock, since the retries of Lock hide some failures.
func (s *service) lock(ctx context.Context, name string) (func(context.Context) error, error) {
	take := s.client.Lock
	if rand.N(2) == 0 {
		take = s.client.TryLock
	}
	l, err := take(ctx, name)
	return func(context.Context) error { return l.Unlock() }, err
}

// call takes and releases a lock. Callers have a rank from 0 to 99. The lowest ones hang up within two round trips,
// which is no failure.
func (s *service) call(ctx context.Context, lock lockFunc, name string, rank int) error {
	if int64(rank) >= s.hangUps.Load() {
		return lock.cycle(ctx, name)
	}
	ctx, hangUp := context.WithCancel(ctx)
	time.AfterFunc(rand.N(4*s.network.Faults().Delay+time.Millisecond), hangUp)
	_ = lock.cycle(ctx, name)
	return nil
}

// cycle takes and releases a lock. A grant after maxWait is a failure, since some recipes ignore their context.
func (lock lockFunc) cycle(ctx context.Context, name string) error {
	wait, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	unlock, err := lock(wait, name)
	if err != nil {
		return err
	}
	late := wait.Err()
	release, cancel := context.WithTimeout(context.WithoutCancel(ctx), maxRelease)
	defer cancel()
	return cmp.Or(unlock(release), late)
}

// waitForRival lets callers of the Client ask for a name while another Client holds it. Those that time out
// try again, patiently. It returns how many of these fail, or get the lock after one that came later.
func (s *service) waitForRival(ctx context.Context, hold time.Duration) (overtaken float64, err error) {
	const interval = 150 * time.Millisecond
	name := newName()
	rival, err := s.target.Dial(ctx)
	if err != nil {
		return 0, err
	}
	if _, err := rival.Lock(ctx, name, distlock.WithWait(time.Minute)); err != nil {
		return 0, errors.Join(err, rival.Close())
	}
	time.AfterFunc(hold, func() { _ = rival.Close() }) // if the release fails, the lock expires
	var mu sync.Mutex
	var latest time.Time // arrival of a caller that has had the lock
	all := inBatches(ctx, int(hold/interval), 1, interval, func(int) error {
		if distlock.Do(ctx, s.client, name, noWork, distlock.WithWait(maxWait)) == nil {
			return nil
		}
		arrived := time.Now()
		return distlock.Do(ctx, s.client, name, func(context.Context, *distlock.Lock) error {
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
