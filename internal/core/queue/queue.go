// Package queue orders the callers of one Client who want the same lock. One at a time has the turn:
// it asks the server, holds the lock, or releases it. The others wait here, in order of arrival, except
// in an overload. Sharers that follow each other have the turn together, and only while they ask.
// The package owns that order, passes a lock on at a hand-off, and knows who holds or releases each lock. It tells
// those that wait what the server has replied. It calls neither the driver nor another part.
package queue

import (
	"container/list"
	"context"
	"hash/maphash"
	"sync"
	"time"

	"example.com/distlock/internal/share"
)

// A Table has a Queue for each name in use. H is the type of a lock's holder. The zero Table is empty.
type Table[H comparable] struct{ shards [32]shard[H] }

// A shard has some of the names, so that callers with different names seldom meet.
type shard[H comparable] struct {
	sync.Mutex // also guards the Queues and their Waiters
	queues     map[string]*Queue[H]
	seats      map[string]map[*Queue[H]]struct{}
	_          [40]byte // fills the cache line
}

var seed = maphash.MakeSeed()

// A Queue orders the callers that want one name. Its exported methods are for the caller that has the turn.
type Queue[H comparable] struct {
	shard       *shard[H]
	name        string
	holder      H      // zero unless the lock is held in this Client
	metadata    string // of the last known holder; "" if unknown
	releasing   bool   // the holder has begun to release the lock
	isSeat      bool   // the Queue belongs to a single caller; see shard.seat
	sharers     uint8  // that have the turn together; 0 if it is for an exclusive lock
	limit       int32  // of these sharers
	*contention        // nil until somebody has to wait
}

// contention is the part of a Queue that most locks never need.
type contention struct {
	waiters   list.List // of *Waiter
	writers   int       // waiters for the exclusive lock
	tries     list.List // of *try
	witnesses []*Witness
	heldAt    time.Time // when the lock was last known to be held
	failure   error     // of the latest request; nil after a reply
	reserve   reserve
}

func (q *Queue[H]) contend() {
	if q.contention == nil {
		q.contention = new(contention)
	}
}

// Terms must be equal for a hand-off. The zero Terms allow none.
type Terms struct {
	TTL      time.Duration
	Metadata string
}

// A Caller describes a call of Lock.
type Caller struct {
	Limit      int // of holders
	Terms      Terms
	Arrived    time.Time
	Deadline   time.Time // zero if there is none
	Cancelable bool
}

// A Waiter is a caller that waits for its turn.
type Waiter[H comparable] struct {
	Caller
	q     *Queue[H]
	place *list.Element
	turn  chan struct{} // closed when the turn comes
	from  H             // set before that if a holder has handed the lock off
}

// lock returns the shard of name, locked.
func (t *Table[H]) lock(name string) *shard[H] {
	s := &t.shards[maphash.String(seed, name)%uint64(len(t.shards))]
	s.Lock()
	return s
}

// open returns a new Queue, in which the caller has the turn.
func (s *shard[H]) open(name string, limit int) *Queue[H] {
	if s.queues == nil {
		s.queues = map[string]*Queue[H]{}
	}
	q := &Queue[H]{shard: s, name: name}
	s.queues[name] = q
	q.join(limit)
	return q
}

// Enter enters the Queue of name. It returns the Queue if the caller has the turn, and otherwise a Waiter.
func (t *Table[H]) Enter(name string, c Caller) (*Queue[H], *Waiter[H]) {
	s := t.lock(name)
	defer s.Unlock()
	q := s.queues[name]
	if q == nil {
		return s.open(name, c.Limit), nil
	}
	if q.sharers > 0 && c.Limit > share.Exclusive && c.Limit != int(q.limit) {
		return s.seat(name), nil // the server should tell it at once that the limits differ
	}
	q.contend()
	if q.waiters.Len() == 0 && q.hasRoom(c.Limit) {
		q.join(c.Limit)
		return q, nil
	}
	if c.Limit == share.Exclusive {
		q.writers++
	}
	w := &Waiter[H]{Caller: c, q: q, turn: make(chan struct{})}
	w.place = q.waiters.PushBack(w)
	return nil, w
}

// A Turn is the result of a wait.
type Turn[H comparable] struct {
	Queue *Queue[H] // nil unless the turn has come, perhaps just as the context ended
	From  H         // has handed the lock off; zero otherwise
	Status
}

// Wait waits for the turn, or the end of ctx.
func (w *Waiter[H]) Wait(ctx context.Context) Turn[H] {
	select {
	case <-w.turn:
	case <-ctx.Done():
	}
	q := w.q
	q.shard.Lock()
	defer q.shard.Unlock()
	status, _ := q.status()
	select {
	case <-w.turn:
		return Turn[H]{Queue: q, From: w.from, Status: status}
	default:
		w.leave()
		q.admit()
		return Turn[H]{Status: status}
	}
}

// Holder returns a holder of the lock called name in this Client that matches, or zero. match must not use t.
func (t *Table[H]) Holder(name string, match func(H) bool) (none H) {
	s := t.lock(name)
	defer s.Unlock()
	if q := s.queues[name]; q != nil && q.holder != none && match(q.holder) {
		return q.holder
	}
	for q := range s.seats[name] {
		if q.holder != none && match(q.holder) {
			return q.holder
		}
	}
	return none
}

// Each calls f with each name that is in use, and whether its release is running. f must not use t.
func (t *Table[H]) Each(f func(name string, releasing bool)) {
	for i := range t.shards {
		s := &t.shards[i]
		s.Lock()
		for name, q := range s.queues {
			f(name, q.releasing)
		}
		for name, seats := range s.seats {
			for q := range seats {
				f(name, q.releasing)
			}
		}
		s.Unlock()
	}
}

// HandOff passes the turn and the lock to the next waiter, if it has these terms.
func (q *Queue[H]) HandOff(ttl time.Duration) bool {
	q.shard.Lock()
	defer q.shard.Unlock()
	w := q.next()
	if w == nil || w.Terms != (Terms{ttl, q.metadata}) {
		return false
	}
	w.from = q.holder
	w.wake()
	return true
}

// Pass ends the turn.
func (q *Queue[H]) Pass() {
	q.shard.Lock()
	defer q.shard.Unlock()
	if q.isSeat {
		q.leaveSeat()
	} else {
		q.pass()
	}
}

func (q *Queue[H]) pass() {
	if q.sharers > 1 {
		q.sharers--
		q.admit()
		return
	}
	var none H
	if q.holder != none && q.contention != nil {
		q.heldAt, q.failure = time.Now(), nil
	}
	q.holder, q.releasing, q.sharers = none, false, 0
	if w := q.next(); w != nil {
		w.wake()
		q.admit()
	} else if q.contention == nil || !q.passToTry() {
		delete(q.shard.queues, q.name)
	}
}

func (w *Waiter[H]) wake() {
	w.leave()
	w.q.join(w.Limit)
	close(w.turn)
}

func (w *Waiter[H]) leave() {
	w.q.waiters.Remove(w.place)
	if w.Limit == share.Exclusive {
		w.q.writers--
	}
}
