package clock

import (
	"container/heap"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// A Scheduler runs any number of timers on one time.Timer. Setting a timer allocates nothing.
type Scheduler struct {
	clock  *Clock
	urgent *Scheduler // goes before this one; may be nil
	shards [16]shard
	next   atomic.Int64 // when alarm fires

	mu     sync.Mutex // guards alarm, soon, closed and changes of next
	alarm  *time.Timer
	soon   []func()
	closed bool

	turn    chan struct{} // a mutex for work; guards ahead
	working atomic.Bool   // false while callers of CatchUp only pass turn on, or their queue would never end
	ahead   time.Duration // how far the wall clock was ahead of the monotonic one at the last alarm
}

const (
	never = math.MaxInt64
	// maxSleep limits the time between alarms. Timers stop while the machine is suspended, so a
	// Scheduler must read the wall clock regularly, even if its next timer is due much later.
	maxSleep = 5 * time.Second
)

func (s *Scheduler) init(c *Clock, urgent *Scheduler) {
	s.clock, s.urgent, s.turn = c, urgent, make(chan struct{}, 1)
	s.next.Store(never)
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

// Set makes t wake sleeper at the time at. A Timer stays with one Scheduler.
func (s *Scheduler) Set(t *Timer, sleeper Sleeper, at time.Time) {
	when := at.Sub(s.clock.origin)
	if t.shard == 0 {
		t.sleeper, t.shard = sleeper, uint8(1+rand.N(len(s.shards)))
	}
	sh := &s.shards[t.shard-1]
	sh.Lock()
	t.at = when
	if t.pos == 0 {
		heap.Push(sh, t)
	} else {
		heap.Fix(sh, int(t.pos-1))
	}
	sh.Unlock()
	if int64(when) < s.next.Load() {
		s.setAlarm(when)
	}
}

// Stop stops t. It leaves the alarm as it is, which is cheaper than to change it for each lock.
func (s *Scheduler) Stop(t *Timer) {
	if t.shard == 0 {
		return
	}
	sh := &s.shards[t.shard-1]
	sh.Lock()
	defer sh.Unlock()
	if t.pos != 0 {
		heap.Remove(sh, int(t.pos-1))
	}
}

// Sleepers returns the Sleepers whose timers are running.
func (s *Scheduler) Sleepers() (sleepers []Sleeper) {
	for i := range s.shards {
		sh := &s.shards[i]
		sh.Lock()
		for _, t := range sh.timers {
			sleepers = append(sleepers, t.sleeper)
		}
		sh.Unlock()
	}
	return sleepers
}

// setAlarm makes the alarm fire at the time at, or earlier.
func (s *Scheduler) setAlarm(at time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Since(s.clock.origin)
	at = min(at, now+maxSleep)
	if s.closed || int64(at) >= s.next.Load() {
		return
	}
	s.next.Store(int64(at))
	if s.alarm == nil {
		s.alarm = time.AfterFunc(at-now, s.ring)
	} else {
		s.alarm.Reset(at - now)
	}
}

// Soon calls f as if it were a Sleeper that is due, even after Close. The calls keep their order.
func (s *Scheduler) Soon(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.soon = append(s.soon, f)
	if len(s.soon) == 1 {
		s.next.Store(0) // for CatchUp
		go s.ring()
	}
}

// CatchUp returns when s has done all that was due. The caller must hold no mutex. s may be nil.
func (s *Scheduler) CatchUp() {
	if s == nil || !s.due() && !s.working.Load() {
		return
	}
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	if s.due() {
		s.work(false)
	}
}

func (s *Scheduler) due() bool { return s.next.Load() <= int64(time.Since(s.clock.origin)) }

func (s *Scheduler) ring() { s.run(false) }

func (s *Scheduler) run(all bool) {
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	s.work(all)
}

// work makes the calls of Soon, and wakes the Sleepers that are due, or all. Timers that the Sleepers set wait
// for the next alarm.
func (s *Scheduler) work(all bool) {
	s.working.Store(true) // before next changes, so that CatchUp sees one or the other
	defer s.working.Store(false)
	s.mu.Lock()
	s.next.Store(never)
	soon, closed := s.soon, s.closed
	s.soon = nil
	s.mu.Unlock()
	for _, f := range soon {
		s.urgent.CatchUp()
		f()
	}
	if closed {
		return
	}
	now, jumped := s.readClocks()
	if jumped && s.urgent != nil {
		s.urgent.ring()
	}
	for _, t := range s.take(now, all || jumped) {
		s.urgent.CatchUp()
		t.sleeper.Wake()
	}
}

// readClocks also reports whether the wall clock has run ahead, as it does during a suspend. Then any
// timer may be late.
func (s *Scheduler) readClocks() (now time.Duration, jumped bool) {
	mono, wall := s.clock.since(s.clock.origin)
	// The clocks are read one after the other, so they always differ a little.
	jumped = wall-mono > s.ahead+time.Millisecond
	if jumped || wall-mono < s.ahead {
		s.ahead = wall - mono
	}
	return mono, jumped
}

// take stops and returns the timers that are due, and sets the alarm for the others. With all, these
// follow in the result, but keep running.
func (s *Scheduler) take(now time.Duration, all bool) []*Timer {
	var due, others []*Timer
	for i := range s.shards {
		sh := &s.shards[i]
		for t := sh.popDue(now); t != nil; t = sh.popDue(now) {
			due = append(due, t)
		}
		sh.Lock()
		if len(sh.timers) > 0 {
			s.setAlarm(sh.timers[0].at)
		}
		if all {
			others = append(others, sh.timers...)
		}
		sh.Unlock()
	}
	return append(due, others...)
}

func (s *Scheduler) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if s.alarm != nil {
		s.alarm.Stop()
	}
}

// A shard is a heap with some of the timers. There are several, so that goroutines seldom meet.
type shard struct {
	sync.Mutex
	timers []*Timer
	_      [32]byte // fills the cache line
}

// popDue returns nil if no timer is due. It locks h for just one timer, since a lease that waits for h
// cannot report its loss.
func (h *shard) popDue(now time.Duration) *Timer {
	h.Lock()
	defer h.Unlock()
	if len(h.timers) == 0 || h.timers[0].at > now {
		return nil
	}
	return heap.Pop(h).(*Timer)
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
