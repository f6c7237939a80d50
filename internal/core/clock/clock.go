// Package clock tells how much of a period is left, by the monotonic and the wall clock, and wakes a Client's
// parts when their time has come. It owns the timers of the background, and knows nothing about locks.
package clock

import (
	"sync/atomic"
	"time"
)

// A Clock has two Schedulers, so that no bookkeeping can delay the news of a loss.
type Clock struct {
	Skew atomic.Int64 // added to the wall clock; set only by tests

	// Urgent tells holders that their locks are lost, and does nothing else.
	Urgent Scheduler
	// The embedded Scheduler is for all other work. It pauses while Urgent has something to do.
	Scheduler

	origin time.Time // times of type Duration count from here
}

// New returns a Clock without timers.
func New() *Clock {
	c := &Clock{origin: time.Now()}
	c.Urgent.init(c, nil)
	c.init(c, &c.Urgent)
	return c
}

// WakeAll wakes all Sleepers whose timers are running. It returns when they have run, and so has
// the work that the urgent ones have passed to Soon.
func (c *Clock) WakeAll() {
	c.Urgent.run(true)
	c.run(true)
}

// Close stops the timers for good.
func (c *Clock) Close() {
	c.Urgent.close()
	c.close()
}

// A Span is a period of local time.
type Span struct {
	From   time.Time
	Length time.Duration
}

// End returns the end of s.
func (s Span) End() time.Time { return s.From.Add(s.Length) }

// Remaining returns how much of s is left. It reads the monotonic and the wall clock, and
// uses the one by which more time has passed: Linux's monotonic clock stops while the
// machine is suspended, and the wall clock may be set back.
func (c *Clock) Remaining(s Span) time.Duration {
	mono, wall := c.since(s.From)
	return s.Length - max(mono, wall)
}

func (c *Clock) since(t time.Time) (mono, wall time.Duration) {
	now := time.Now()
	return now.Sub(t), now.Round(0).Sub(t.Round(0)) + time.Duration(c.Skew.Load())
}

// Passed reports whether the time t has come. The zero Time never does.
func Passed(t time.Time) bool { return !t.IsZero() && time.Until(t) <= 0 }

// Earlier returns the earlier of two times, of which zero means never.
func Earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
