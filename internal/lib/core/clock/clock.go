// Package clock tells how much of a period is left, by the monotonic and the wall clock, and wakes a Client's
// parts when their time has come. It owns the timers of the background, and knows nothing about locks.
package clock

import (
	"container/heap"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// A Clock runs any number of timers on one time.Timer. Setting a timer allocates nothing.
type Clock struct {
	Skew atomic.Int64 // added to the wall clock; set only by tests

	origin time.Time // times of type Duration count from here
	shards [16]shard
	next   atomic.Int64 // when alarm fires

	mu     sync.Mutex // guards alarm, closed and changes of next
	alarm  *time.Timer
	closed bool

	waking sync.Mutex    // held while Sleepers run; guards ahead
	ahead  time.Duration // how far the wall clock was ahead of the monotonic one at the last alarm
}

const (
	never = math.MaxInt64
	// maxSleep limits the time between alarms. Timers stop while the machine is suspended, so the
	// Clock must read the wall clock regularly, even if its next timer is due much later.
	maxSleep = 5 * time.Second
)

// New returns a Clock without timers.
func New() *Clock {
	c := &Clock{origin: time.Now()}
	c.next.Store(never)
	return c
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

// A Sleeper has a Timer. Wake does whatever is due by the Sleeper's own state, which may be nothing:
// it is also called early, and may be called just after Stop. Sleepers run one at a time, so Wake
// must not wait for a server or call an observer.
type Sleeper interface{ Wake() }

// A Timer wakes a Sleeper at a set time. The Sleeper's mutex must be held for Set and Stop.
type Timer struct {
	sleeper Sleeper
	at      time.Duration
	pos     int32 // in the shard's heap, from 1; 0 if not running
	shard   uint8 // from 1; 0 before the first Set
}

// Set makes t wake s at the time at.
func (c *Clock) Set(t *Timer, s Sleeper, at time.Time) {
	when := at.Sub(c.origin)
	if t.shard == 0 {
		t.sleeper, t.shard = s, uint8(1+rand.N(len(c.shards)))
	}
	sh := &c.shards[t.shard-1]
	sh.Lock()
	t.at = when
	if t.pos == 0 {
		heap.Push(sh, t)
	} else {
		heap.Fix(sh, int(t.pos-1))
	}
	sh.Unlock()
	if int64(when) < c.next.Load() {
		c.setAlarm(when)
	}
}

// Stop stops t. It leaves the alarm as it is, which is cheaper than to change it for each lock.
func (c *Clock) Stop(t *Timer) {
	if t.shard == 0 {
		return
	}
	sh := &c.shards[t.shard-1]
	sh.Lock()
	defer sh.Unlock()
	if t.pos != 0 {
		heap.Remove(sh, int(t.pos-1))
	}
}

// setAlarm makes the alarm fire at the time at, or earlier.
func (c *Clock) setAlarm(at time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Since(c.origin)
	at = min(at, now+maxSleep)
	if c.closed || int64(at) >= c.next.Load() {
		return
	}
	c.next.Store(int64(at))
	if c.alarm == nil {
		c.alarm = time.AfterFunc(at-now, c.ring)
	} else {
		c.alarm.Reset(at - now)
	}
}

// ring wakes the Sleepers that are due. Timers that they set wait for the next alarm. If the wall
// clock has run ahead, as it does during a suspend, any timer may be late, so ring wakes them all.
func (c *Clock) ring() {
	c.waking.Lock()
	defer c.waking.Unlock()
	c.mu.Lock()
	c.next.Store(never)
	c.mu.Unlock()
	mono, wall := c.since(c.origin)
	// The clocks are read one after the other, so they always differ a little.
	jumped := wall-mono > c.ahead+time.Millisecond
	if jumped || wall-mono < c.ahead {
		c.ahead = wall - mono
	}
	c.wake(mono, jumped)
}

// WakeAll wakes all Sleepers whose timers are running, and returns when they have run.
func (c *Clock) WakeAll() {
	c.waking.Lock()
	defer c.waking.Unlock()
	c.wake(time.Since(c.origin), true)
}

func (c *Clock) wake(now time.Duration, all bool) {
	var due []*Timer
	for i := range c.shards {
		sh := &c.shards[i]
		sh.Lock()
		for len(sh.timers) > 0 && sh.timers[0].at <= now {
			due = append(due, heap.Pop(sh).(*Timer))
		}
		if len(sh.timers) > 0 {
			c.setAlarm(sh.timers[0].at)
		}
		if all {
			due = append(due, sh.timers...)
		}
		sh.Unlock()
	}
	for _, t := range due {
		t.sleeper.Wake()
	}
}

// Close stops the alarm for good.
func (c *Clock) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	if c.alarm != nil {
		c.alarm.Stop()
	}
}

// A shard is a heap with some of the timers. There are several, so that goroutines seldom meet.
type shard struct {
	sync.Mutex
	timers []*Timer
	_      [32]byte // fills the cache line
}

func (h *shard) Len() int           { return len(h.timers) }
func (h *shard) Less(i, j int) bool { return h.timers[i].at < h.timers[j].at }
func (h *shard) Swap(i, j int) {
	h.timers[i], h.timers[j] = h.timers[j], h.timers[i]
	h.timers[i].pos, h.timers[j].pos = int32(i+1), int32(j+1)
}
func (h *shard) Push(t any) {
	h.timers = append(h.timers, t.(*Timer))
	t.(*Timer).pos = int32(len(h.timers))
}
func (h *shard) Pop() any {
	last := len(h.timers) - 1
	t := h.timers[last]
	h.timers[last], h.timers, t.pos = nil, h.timers[:last], 0
	return t
}
