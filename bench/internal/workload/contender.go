package workload

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"example.com/distlock"
)

// A window is the time of the measurement.
type window struct {
	start, end atomic.Pointer[time.Time]
	used       atomic.Bool // a cycle has ended in it
}

func (w *window) open() time.Time  { now := time.Now(); w.start.Store(&now); return now }
func (w *window) close() time.Time { now := time.Now(); w.end.Store(&now); return now }

func (w *window) has(t time.Time) bool { return w.overlaps(t, t) }

func (w *window) overlaps(from, to time.Time) bool {
	start, end := w.start.Load(), w.end.Load()
	return start != nil && !to.Before(*start) && (end == nil || from.Before(*end))
}

// A contender is one goroutine of a closed loop.
type contender struct {
	seat      int // its index among the contenders for name
	lock      lockFunc
	name      string
	newNames  bool // name is only a prefix
	checker   *checker
	timeout   time.Duration
	clock     *window
	whileHeld func()
	tally     *tally

	served atomic.Bool // has had the lock at least once

	samples                []sample // not yet in the tally
	cycles, lost, repeated int64
	open                   error // error of the first Unlock that was repeated
}

// A sample describes one call of Lock. If the run ended during the wait, only acquire is set.
type sample struct {
	acquire, release time.Duration
	grant
}

// loop locks and unlocks until ctx ends or a call fails.
func (c *contender) loop(ctx context.Context) error {
	defer c.flush()
	for n := 0; ctx.Err() == nil; n++ {
		name := c.name
		if c.newNames {
			name += "-" + strconv.Itoa(n)
			c.checker.forget()
		}
		c.checker.startWait(c.seat)
		called := time.Now()
		lockCtx, cancel := context.WithTimeout(ctx, c.timeout)
		lk, err := c.lock(lockCtx, name)
		cancel()
		granted := time.Now()
		if err != nil {
			if ctx.Err() == nil {
				return err
			}
			if c.clock.overlaps(called, granted) {
				c.record(sample{acquire: granted.Sub(called)})
			}
			return nil
		}
		c.served.Store(true)
		seen := c.checker.acquired(c.seat, lk, granted)

		c.whileHeld()

		unlocking := time.Now()
		c.checker.releasing(lk, unlocking)
		err = c.unlock(lk, unlocking.Add(c.timeout))
		released := time.Now()

		switch {
		case errors.Is(err, distlock.ErrLost):
			c.lost++
		case err != nil:
			return err
		}
		if c.clock.overlaps(called, granted) {
			c.record(sample{granted.Sub(called), max(1, released.Sub(unlocking)), seen})
		}
		if c.clock.has(released) {
			if c.cycles++; c.cycles == 1 {
				c.clock.used.Store(true)
			}
		}
	}
	return nil
}

// record passes samples on in batches, so that contenders rarely wait for the tally's mutex. A
// histogram for each contender would inflate the heap, and so hide the cost of garbage collection.
func (c *contender) record(s sample) {
	if c.samples = append(c.samples, s); len(c.samples) == 64 {
		c.flush()
	}
}

func (c *contender) flush() {
	c.tally.addSamples(c.samples)
	c.samples = c.samples[:0]
}

// unlock returns when the release is confirmed, or at the deadline. It goes on after the run has
// ended, so that no lock is left behind.
func (c *contender) unlock(lk hold, deadline time.Time) error {
	for {
		err := lk.Unlock()
		_, repeatable := lk.(*distlock.Lock)
		if err == nil || !repeatable || errors.Is(err, distlock.ErrLost) || errors.Is(err, distlock.ErrNotHeld) || time.Now().After(deadline) {
			return err
		}
		// The outcome is unknown. Unlock may be called again until it is known.
		time.Sleep(10 * time.Millisecond)
		if c.repeated++; c.open == nil {
			c.open = err
		}
	}
}
