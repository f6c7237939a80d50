package queue

import (
	"time"

	"example.com/distlock/internal/lib/core/task"
)

// An overload keeps a name useful when more calls arrive than it can serve. In strict order, each would get its
// turn just before its timeout: too late to ask the server, to get the other locks of DoAll, or to do its work.
// So a Queue learns from such wasted turns how much time a turn needs, and passes over waiters that have less.
type overload struct {
	wasted   int           // turns
	wastedAt time.Time     // of the last one
	needed   time.Duration // doubles with each wasted turn, and shrinks slowly with each turn
	patience time.Duration // of the last caller that has wasted its turn
}

const (
	chanceWastes = 3           // wasted turns that do not change the order
	maxPassed    = 100         // limits the search for a waiter with enough time
	calm         = time.Minute // time without a wasted turn that ends an overload
)

// Wasted records that a caller who had waited for its turn gave up during it, this long after its arrival.
func (t *Table[H]) Wasted(name string, patience time.Duration) {
	s := t.lock(name)
	defer s.Unlock()
	q := s.queues[name]
	if q == nil || q.contention == nil {
		return
	}
	q.wastedAt = time.Now()
	if q.wasted++; q.wasted > chanceWastes {
		q.needed, q.patience = min(max(2*q.needed, patience/32), max(q.needed, patience), task.MaxCall), patience
	}
}

// next returns the waiter that gets the next turn, or nil: the first one that has enough time, or else the newest.
func (q *Queue[H]) next() *Waiter[H] {
	if q.contention == nil || q.waiters.Len() == 0 {
		return nil
	}
	now := time.Now()
	if now.Sub(q.wastedAt) > calm {
		q.overload = overload{}
	}
	for e, passed := q.waiters.Front(), 0; e != nil && passed < maxPassed; e, passed = e.Next(), passed+1 {
		if w := e.Value.(*Waiter[H]); q.hasTime(w.Caller, now) {
			return w
		}
	}
	return q.waiters.Back().Value.(*Waiter[H])
}

func (o *overload) hasTime(c Caller, now time.Time) bool {
	switch {
	case o.needed == 0:
		return true
	case !c.Deadline.IsZero() && c.Deadline.Sub(now) < o.needed:
		return false
	case c.Cancelable: // expect it to give up at the same age as the others, until it has outlived them
		return (now.Sub(c.Arrived) - o.patience).Abs() >= o.needed
	}
	return true
}

// relax is called for each turn. It undoes a doubling in 88 turns, so about one in 88 is wasted. A waste
// can cost the time of several turns, since the abandoned attempt is in the way of the next.
func (o *overload) relax() { o.needed -= o.needed / 128 }
