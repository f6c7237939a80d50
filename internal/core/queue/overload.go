package queue

import (
	"time"

	"example.com/distlock/internal/core/task"
)

// A reserve keeps a name useful when more calls arrive than it can serve. In strict order, each would get its turn
// just before its timeout: too late to ask the server, to get the other locks of DoAll, or to do its work. So a Queue
// skips waiters that have less time left than the reserve, which it finds by exponential backoff:
//
//  1. A turn that ends with its caller's timeout doubles the reserve (TestWastedTurnsDoubleTheReserve).
//  2. The reserve fades to nothing within ten such timeouts, or a minute (TestReserveFades).
//  3. A cancel counts only if the previous one came after about the same time. Then it is the timeout of a remote
//     client, and other callers without a nearer deadline are expected to have it too (TestCancelsAsTimeouts).
//
// For example, callers have 1 s, a turn takes 50 ms, and 40 calls arrive in a second. Five wasted turns raise the
// reserve to 4, 8, 16, 31 and 62 ms, and the next turns succeed. After 2 s it has faded to 50 ms, and another wasted
// turn makes it 100 ms. That lasts for 5 s, so from then on about one turn in 100 is wasted.
type reserve struct {
	size     time.Duration // at wastedAt
	wastedAt time.Time
	timeout  time.Duration // of the caller that has wasted that turn
	canceled bool          // that timeout was a cancel

	lastCancel time.Duration // how long after its arrival the last caller was canceled in its turn
}

// maxSkips limits the search for a waiter with enough time.
const maxSkips = 100

// Wasted records that a caller who had waited for its turn gave up during it, this long after its arrival.
func (t *Table[H]) Wasted(name string, after time.Duration, canceled bool) {
	s := t.lock(name)
	defer s.Unlock()
	if q := s.queues[name]; q != nil && q.contention != nil {
		q.reserve.wasted(time.Now(), after, canceled)
	}
}

// next returns the waiter that gets the next turn, or nil: the first one that has enough time, or else the newest.
func (q *Queue[H]) next() *Waiter[H] {
	if q.contention == nil || q.waiters.Len() == 0 {
		return nil
	}
	now := time.Now()
	for e, skips := q.waiters.Front(), 0; e != nil && skips < maxSkips; e, skips = e.Next(), skips+1 {
		if w := e.Value.(*Waiter[H]); !q.reserve.skips(now, w.Caller) {
			return w
		}
	}
	return q.waiters.Back().Value.(*Waiter[H])
}

func (r *reserve) wasted(now time.Time, after time.Duration, canceled bool) {
	if canceled {
		byChance := (after - r.lastCancel).Abs() > after/16
		if r.lastCancel = after; byChance {
			return
		}
	}
	r.size = min(max(2*r.value(now), after/256), after, task.MaxCall)
	r.wastedAt, r.timeout, r.canceled = now, after, canceled
}

func (r *reserve) value(now time.Time) time.Duration {
	age, life := now.Sub(r.wastedAt), min(10*r.timeout, time.Minute)
	if age >= life {
		return 0
	}
	return time.Duration(float64(r.size) * float64(life-age) / float64(life))
}

// skips reports whether c has too little time left. A caller that has outlasted the expected cancel is served again.
func (r *reserve) skips(now time.Time, c Caller) bool {
	needed := r.value(now)
	return !c.Deadline.IsZero() && c.Deadline.Sub(now) < needed ||
		c.Cancelable && r.canceled && (now.Sub(c.Arrived)-r.timeout).Abs() < needed
}
