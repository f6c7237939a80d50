// Package queue orders the callers of one Client who want the same lock. One at a time has the turn:
// it asks the server, holds the lock, or releases it. The others wait here, in order of arrival, except
// as SkipHopeless says. Sharers that follow each other have the turn together, and only while they ask.
// The package owns that order, passes a lock on at a hand-off, and knows who holds or releases each lock.
// It calls neither the driver nor another part.
package queue

import (
	"container/list"
	"context"
	"hash/maphash"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/share"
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

// A Queue is that of one name. Its exported methods are for the caller that has the turn.
type Queue[H comparable] struct {
	shard    *shard[H]
	name     string
	holder   H             // zero unless the lock is held in this Client
	metadata string        // of the last known holder; "" if unknown
	heldAt   time.Time     // when the state was last held
	waiters  *list.List    // of *Waiter; nil until there is one
	changed  chan struct{} // closed when the state changes; nil unless a TryLock waits for that
	state    state
	isHeld   bool  // the latest reply has said that somebody has the lock
	isSeat   bool  // see Seat
	sharers  uint8 // that have the turn together; 0 if it is for an exclusive lock
	limit    int32 // of these sharers
}

type state uint8

const (
	free      state = iota // nobody has the turn, and the Queue is not in the Table
	asking                 // it is not known yet whether somebody will hold the lock
	held                   // by a caller of this Client, or by somebody else
	releasing              // like asking, but the request is a release
)

// Terms must be equal for a hand-off. The zero Terms allow none.
type Terms struct {
	TTL      time.Duration
	Metadata string
}

// A Waiter is a caller that waits for its turn.
type Waiter[H comparable] struct {
	q        *Queue[H]
	place    *list.Element
	limit    int
	terms    Terms
	deadline time.Time     // zero if there is none
	turn     chan struct{} // closed when the turn comes
	from     H             // set before that if a holder has handed the lock off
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
	q := &Queue[H]{shard: s, name: name, state: asking}
	s.queues[name] = q
	q.join(limit)
	return q
}

// Enter enters the Queue of name, for a lock with this limit of holders. The caller has the turn if
// the Waiter is nil.
func (t *Table[H]) Enter(name string, limit int, terms Terms, deadline time.Time) (*Queue[H], *Waiter[H]) {
	s := t.lock(name)
	defer s.Unlock()
	q := s.queues[name]
	if q == nil {
		return s.open(name, limit), nil
	}
	if q.sharers > 0 && limit > share.Exclusive && limit != int(q.limit) {
		return s.seat(name), nil // the server should tell it at once that the limits differ
	}
	if q.first() == nil && q.hasRoom(limit) {
		q.join(limit)
		return q, nil
	}
	w := &Waiter[H]{q: q, limit: limit, terms: terms, deadline: deadline, turn: make(chan struct{})}
	if q.waiters == nil {
		q.waiters = list.New()
	}
	w.place = q.waiters.PushBack(w)
	return q, w
}

// A Turn is the result of a wait.
type Turn[H comparable] struct {
	Came bool  // the caller has the turn, even if its context has ended at the same time
	From H     // has handed the lock off; zero otherwise
	Held error // an ErrHeld for the last known holder, or nil: the caller may get no reply of its own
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
	select {
	case <-w.turn:
		return Turn[H]{Came: true, From: w.from, Held: q.heldErr()}
	default:
		q.waiters.Remove(w.place)
		q.admit()
		return Turn[H]{Held: q.heldErr()}
	}
}

// TryEnter takes the turn for name, or returns ErrHeld if the lock is held or has waiters. While another
// caller's request is running, it waits for the outcome. It returns nil, nil if ctx ends first. A sharer
// needs no turn among other sharers: only the server knows whether there is room.
func (t *Table[H]) TryEnter(ctx context.Context, name string, limit int) (*Queue[H], error) {
	for {
		q, changed, err := t.tryEnter(name, limit)
		if changed == nil {
			return q, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return nil, nil //nolint:nilerr // the caller describes the end of its wait
		}
	}
}

func (t *Table[H]) tryEnter(name string, limit int) (_ *Queue[H], changed <-chan struct{}, _ error) {
	s := t.lock(name)
	defer s.Unlock()
	q := s.queues[name]
	switch {
	case limit > share.Exclusive && (q == nil || q.onlySharersAhead()):
		return s.seat(name), nil, nil
	case q == nil:
		return s.open(name, limit), nil, nil
	case q.state == held:
		return nil, nil, q.heldErr()
	case q.first() != nil:
		return nil, nil, driver.ErrHeld
	case q.changed == nil:
		q.changed = make(chan struct{})
	}
	return nil, q.changed, nil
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
			f(name, q.state == releasing)
		}
		for name, seats := range s.seats {
			for q := range seats {
				f(name, q.state == releasing)
			}
		}
		s.Unlock()
	}
}

// Held records that the lock is held, by holder or, if that is zero, by somebody else.
func (q *Queue[H]) Held(holder H, metadata string) {
	q.shard.Lock()
	defer q.shard.Unlock()
	q.isHeld, q.holder, q.metadata = true, holder, metadata
	q.set(held)
}

// Failed records that the server has not said whether the lock is held.
func (q *Queue[H]) Failed() {
	q.shard.Lock()
	defer q.shard.Unlock()
	q.isHeld = false
	q.set(asking)
}

// Releasing records that the holder has begun to release the lock.
func (q *Queue[H]) Releasing() {
	q.shard.Lock()
	defer q.shard.Unlock()
	q.set(releasing)
}

// HandOff passes the turn and the lock to the first waiter, if it has these terms.
func (q *Queue[H]) HandOff(ttl time.Duration) bool {
	q.shard.Lock()
	defer q.shard.Unlock()
	w := q.first()
	if w == nil || w.terms != (Terms{ttl, q.metadata}) {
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
	q.holder, q.sharers = none, 0
	if w := q.first(); w != nil {
		q.set(asking)
		w.wake()
		q.admit()
		return
	}
	q.set(free)
	delete(q.shard.queues, q.name)
}

// turnRoundTrips is enough round trips to clean up after a caller that gave up, to ask for the lock,
// to subscribe and to ask again, with a margin.
const turnRoundTrips = 8

// SkipHopeless is for a caller that gives up during its turn. It moves the first waiter that has
// time for a whole turn to the front, or else the one with the most time. Otherwise, in a steady
// stream of equally short waits, every turn would end too early, and nobody would get a free lock.
func (q *Queue[H]) SkipHopeless(roundTrip time.Duration) {
	q.shard.Lock()
	defer q.shard.Unlock()
	best, enough := q.first(), time.Now().Add(min(turnRoundTrips*roundTrip, task.MaxCall))
	if best == nil {
		return
	}
	for e := q.waiters.Front(); e != nil; e = e.Next() {
		w := e.Value.(*Waiter[H])
		if w.deadline.IsZero() || w.deadline.After(enough) {
			best = w
			break
		}
		if w.deadline.After(best.deadline) {
			best = w
		}
	}
	q.waiters.MoveToFront(best.place)
}

// first returns the first waiter, or nil.
func (q *Queue[H]) first() *Waiter[H] {
	if q.waiters == nil || q.waiters.Len() == 0 {
		return nil
	}
	return q.waiters.Front().Value.(*Waiter[H])
}

func (w *Waiter[H]) wake() {
	w.q.waiters.Remove(w.place)
	w.q.join(w.limit)
	close(w.turn)
}

// heldErr returns an ErrHeld for the last known holder, or nil if the latest reply was an
// error. It is also nil if the server has been silent for long: callers with short waits may all
// give up before a request times out.
func (q *Queue[H]) heldErr() error {
	switch {
	case !q.isHeld, q.state != held && time.Since(q.heldAt) > task.MaxCall:
		return nil
	case q.metadata == "":
		return driver.ErrHeld
	}
	return &driver.HeldError{Metadata: q.metadata}
}

// set changes the state, and wakes the TryLocks that wait for that.
func (q *Queue[H]) set(s state) {
	if q.state == s {
		return
	}
	if q.state == held {
		q.heldAt = time.Now()
	}
	q.state = s
	if q.changed != nil {
		close(q.changed)
		q.changed = nil
	}
}
