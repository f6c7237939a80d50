package membackend

import (
	"container/list"
	"errors"
	"slices"
	"time"
)

// This file is the server's side: the queue of each name, and expiry. Except for onTimer,
// its functions run inside a request.

// A queue has the holders and the waiters of one name. After Store.advance, it has a holder, and its
// first waiter does not fit beside the holders.
type queue struct {
	holders line // in the order of their numbers; all have the same limit
	waiters line // in order of arrival

	sharers     int // how many holders and waiters are not exclusive
	sharedLimit int // the limit that all of these have
}

// The reasons for which a holder loses its lock.
var (
	errExpired = errors.New("membackend: TTL expired without a renewal")
	errRevoked = errors.New("membackend: lock removed from its holder")
)

// queue returns the queue of l's name, or nil if the name is free.
func (l *lock) queue() *queue { return l.store.queues[l.request.Name] }

// join adds l to the end of its queue, and grants it the name if it may have it at once.
func (l *lock) join() error {
	s, name := l.store, l.request.Name
	s.advance(name) // an owner that has expired must not count in checkLimit
	q := l.queue()
	if q == nil {
		q = new(queue)
		s.queues[name] = q
	}
	if l.isShared() {
		if err := q.checkLimit(l.limit); err != nil {
			return err
		}
		q.sharers++
		q.sharedLimit = l.limit
	}

	l.state = waiting
	l.requested = s.now
	l.waitEnded = make(chan struct{})
	q.waiters.add(l)
	l.keepFor(l.request.TTL)
	s.advance(name)
	return nil
}

// leave takes a holder or a waiter out of its queue. If that may make room, the caller must call Store.advance.
func (l *lock) leave(next state) {
	q := l.queue()
	if l.state == holding {
		q.holders.remove(l)
	} else {
		q.waiters.remove(l)
		close(l.waitEnded)
	}
	if l.isShared() {
		q.sharers--
	}
	l.timer.Stop()
	l.expires = time.Time{}
	l.state = next
}

// advance grants name to the waiters whose turn has come, and forgets the name if it is free. It looks only
// at the front of the queue, so a long queue does not slow down a request.
func (s *Store) advance(name string) {
	q := s.queues[name]
	if q == nil {
		return
	}
	for !q.holders.isEmpty() && q.holders.first().isOverdue() {
		q.holders.first().expire()
	}
	for !q.waiters.isEmpty() {
		next := q.waiters.first()
		switch {
		case next.isOverdue():
			next.expire()
		case q.hasRoomFor(next):
			s.grant(q, next)
		default:
			return
		}
	}
	if q.holders.isEmpty() {
		delete(s.queues, name)
	}
}

// hasRoomFor reports whether l may hold the name beside the present holders.
func (q *queue) hasRoomFor(l *lock) bool {
	if q.holders.isEmpty() {
		return true
	}
	return l.limit == q.holders.first().limit && q.holders.count() < l.limit
}

// grant makes the waiter l a holder. It draws the number in the same atomic step. Otherwise a rival could
// come and go in between, and l would hold the name with a smaller number than an earlier owner.
func (s *Store) grant(q *queue, l *lock) {
	q.waiters.remove(l)
	q.holders.add(l)
	s.lastNumber++
	l.number = s.lastNumber
	l.state = holding
	l.keepFor(l.request.TTL)
	close(l.waitEnded)
}

// holders returns the holders of name, the smallest number first. It first removes all that have expired, and
// such waiters too, since Inspect must not show or count them.
func (s *Store) holders(name string) []*lock {
	q := s.queues[name]
	if q == nil {
		return nil
	}
	for _, l := range slices.Concat(q.holders.all(), q.waiters.all()) {
		if l.isOverdue() {
			l.expire()
		}
	}
	s.advance(name)
	return q.holders.all()
}

// keepFor makes l last for at least ttl from now. It never shortens l, since Extend may have given it more.
func (l *lock) keepFor(ttl time.Duration) {
	expires := l.store.now.Add(ttl)
	if !expires.After(l.expires) {
		return
	}
	l.expires = expires
	if l.timer == nil {
		l.timer = time.AfterFunc(ttl, l.onTimer)
	} else {
		l.timer.Reset(ttl)
	}
}

// onTimer removes l when it expires. So the next waiter gets its turn without a request, and a name that
// nobody asks for again takes no memory.
func (l *lock) onTimer() {
	l.store.enter()
	defer l.store.end()
	l.expireIfOverdue()
}

// currentState returns the state of l. It goes by the clock, since the timer may be late.
func (l *lock) currentState() state {
	l.expireIfOverdue()
	return l.state
}

func (l *lock) expireIfOverdue() {
	if l.isOverdue() {
		l.expire()
		l.store.advance(l.request.Name)
	}
}

// isOverdue reports whether l is still in its queue although its time is up.
func (l *lock) isOverdue() bool {
	queued := l.state == holding || l.state == waiting
	return queued && !l.store.now.Before(l.expires)
}

// expire removes a lock that is overdue. The caller must call Store.advance.
func (l *lock) expire() {
	if l.state == holding {
		l.reportLoss(errExpired)
	}
	l.leave(absent)
}

// revoke takes the name away from the holder l. The caller must call Store.advance.
func (l *lock) revoke() {
	l.reportLoss(errRevoked) // without this call, the holder would find out only at its next renewal
	l.leave(ended)
}

// reportLoss tells the holder's Client, unless that is closed. It may then belong to a synctest bubble that has ended.
func (l *lock) reportLoss(reason error) {
	if !l.backend.closed.Load() {
		l.request.Lost(reason)
	}
}

// A line is a list of locks, any of which can leave in constant time.
type line struct{ locks list.List }

func (n *line) add(l *lock)    { l.place = n.locks.PushBack(l) }
func (n *line) remove(l *lock) { n.locks.Remove(l.place) }
func (n *line) first() *lock   { return n.locks.Front().Value.(*lock) }
func (n *line) count() int     { return n.locks.Len() }
func (n *line) isEmpty() bool  { return n.locks.Len() == 0 }

// all returns a copy, so that locks may leave while the caller goes through it.
func (n *line) all() []*lock {
	locks := make([]*lock, 0, n.count())
	for e := n.locks.Front(); e != nil; e = e.Next() {
		locks = append(locks, e.Value.(*lock))
	}
	return locks
}
