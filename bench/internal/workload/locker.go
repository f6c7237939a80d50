package workload

import (
	"context"
	"errors"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
)

// A lockFunc waits for the lock called name. It is safe for concurrent use with different names.
type lockFunc func(ctx context.Context, name string) (hold, error)

// A hold is an acquired lock: a *distlock.Lock, or a *plainHold.
type hold interface {
	Err() error // non-nil if the holder knows that it has lost the lock
	Unlock() error
}

// A locker is a lockFunc with connections of its own.
type locker struct {
	lock  lockFunc
	close func() error
}

// A recipe is a way to take locks on the servers of t.
type recipe func(ctx context.Context, t *target.Target, ttl time.Duration) (locker, error)

var recipes = map[results.Recipe]recipe{
	results.WithLibrary: library, results.WithFsync: library,
	results.WithPlain: plain, results.WithPolling: polling, results.WithReads: reading,
}

// library takes locks as users of distlock do.
func library(ctx context.Context, t *target.Target, ttl time.Duration) (locker, error) {
	c, err := t.Dial(ctx, distlock.WithTTL(ttl))
	if err != nil {
		return locker{}, err
	}
	return locker{waitWith(c), c.Close}, nil
}

func waitWith(l distlock.Locker) lockFunc {
	return func(ctx context.Context, name string) (hold, error) { return l.Lock(ctx, name) }
}

// polling uses distlock without its queue. The difference to library is the price of fairness.
func polling(ctx context.Context, t *target.Target, ttl time.Duration) (locker, error) {
	c, err := t.Dial(ctx, distlock.WithTTL(ttl))
	if err != nil {
		return locker{}, err
	}
	lock := func(ctx context.Context, name string) (hold, error) {
		return poll(ctx, func() (hold, error) { return c.TryLock(ctx, name) })
	}
	return locker{lock, c.Close}, nil
}

// poll repeats try while its error matches distlock.ErrHeld.
func poll(ctx context.Context, try func() (hold, error)) (hold, error) {
	for {
		h, err := try()
		if !errors.Is(err, distlock.ErrHeld) {
			return h, err
		}
		if err := Sleep(ctx, results.PollInterval); err != nil {
			return nil, err
		}
	}
}

// open returns n lockers for one round. A ZooKeeper client talks to one member, and is faster if
// that is the leader. So chance must not choose: the members take turns, from locker to locker
// and from round to round.
func (r recipe) open(ctx context.Context, t *target.Target, ttl time.Duration, n, round int) (locks []lockFunc, closeAll func(), err error) {
	var lockers []locker
	closeAll = func() {
		for _, l := range lockers {
			_ = l.close() // the workload has already reported an unreachable server
		}
	}
	for i := range n {
		via := t
		if t.Backend == "zookeeper" {
			via = t.Member(round + i)
		}
		l, err := r(ctx, via, ttl)
		if err != nil {
			closeAll()
			return nil, nil, err
		}
		lockers, locks = append(lockers, l), append(locks, l.lock)
	}
	return locks, closeAll, nil
}
