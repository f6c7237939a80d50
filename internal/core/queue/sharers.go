package queue

import "example.com/distlock/internal/share"

// maxAskers is how many sharers of a name ask the server at the same time, at most. The server's work
// for each of them grows with the length of its queue.
const maxAskers = 32

// hasRoom reports whether a caller with this limit may join those that have the turn.
func (q *Queue[H]) hasRoom(limit int) bool {
	return q.sharers > 0 && limit == int(q.limit) && int(q.sharers) < min(limit, maxAskers)
}

// onlySharersAhead reports whether sharers have the turn, and no exclusive caller waits.
func (q *Queue[H]) onlySharersAhead() bool {
	return q.sharers > 0 && (q.contention == nil || q.writers == 0)
}

// join counts a caller that gets the turn.
func (q *Queue[H]) join(limit int) {
	if limit > share.Exclusive {
		q.sharers, q.limit = q.sharers+1, int32(limit)
	}
}

// admit gives the turn to the next waiters, for as long as there is room.
func (q *Queue[H]) admit() {
	for q.hasRoom(int(q.limit)) {
		w := q.next()
		if w == nil || !q.hasRoom(w.Limit) {
			return
		}
		w.wake()
	}
}

// Seat ends the turn of a sharer that has got the lock, and returns its seat.
func (q *Queue[H]) Seat() *Queue[H] {
	if q.isSeat {
		return q
	}
	q.shard.Lock()
	defer q.shard.Unlock()
	q.seenHeld() // or a stream of sharers would keep an exclusive TryLock waiting for an outcome
	q.pass()
	return q.shard.seat(q.name)
}

// seat returns a private Queue for a caller that must not keep the others from the turn: a sharer that holds
// the lock, or a caller that asks the server out of turn. The caller uses it like the name's Queue, and nobody
// else can enter it. Until Pass, Table.Holder finds the holder there for a re-entry, and Table.Each its release.
func (s *shard[H]) seat(name string) *Queue[H] {
	q := &Queue[H]{shard: s, name: name, isSeat: true}
	if s.seats == nil {
		s.seats = map[string]map[*Queue[H]]struct{}{}
	}
	if s.seats[name] == nil {
		s.seats[name] = map[*Queue[H]]struct{}{}
	}
	s.seats[name][q] = struct{}{}
	return q
}

func (q *Queue[H]) leaveSeat() {
	seats := q.shard.seats
	if delete(seats[q.name], q); len(seats[q.name]) == 0 {
		delete(seats, q.name)
	}
}
