package queue

import "example.com/distlock/internal/share"

// maxAskers is how many callers of a semaphore ask the server at the same time, at most. Each release
// wakes them all, although only one can enter. Readers have no such limit, since they enter together.
const maxAskers = 32

// hasRoom reports whether a caller with this limit may join those that have the turn.
func (q *Queue[H]) hasRoom(limit int) bool {
	return q.sharers > 0 && (limit == share.Unlimited || int(q.sharers) < min(limit, maxAskers))
}

// join counts a caller that gets the turn.
func (q *Queue[H]) join(limit int) {
	if limit > share.Exclusive {
		q.sharers++
	}
}

// admit gives the turn to the first waiters, for as long as there is room.
func (q *Queue[H]) admit() {
	for w := q.first(); w != nil && q.hasRoom(w.limit); w = q.first() {
		w.wake()
	}
}

// Seat ends the turn of a sharer that has got the lock. It returns a Queue for this holder alone, in which
// nobody ever waits. So the Table knows the holder and its release until Pass.
func (q *Queue[H]) Seat() *Queue[H] {
	s := q.shard
	s.Lock()
	defer s.Unlock()
	q.isHeld = true
	q.set(held) // or a stream of sharers would keep an exclusive TryLock waiting for an outcome
	q.pass()

	seat := &Queue[H]{shard: s, name: q.name, isSeat: true}
	if s.seats == nil {
		s.seats = map[string]map[*Queue[H]]struct{}{}
	}
	if s.seats[q.name] == nil {
		s.seats[q.name] = map[*Queue[H]]struct{}{}
	}
	s.seats[q.name][seat] = struct{}{}
	return seat
}

func (q *Queue[H]) leaveSeat() {
	seats := q.shard.seats
	if delete(seats[q.name], q); len(seats[q.name]) == 0 {
		delete(seats, q.name)
	}
}
