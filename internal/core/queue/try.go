package queue

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/share"
)

// A try is a call of TryLock that waits for the outcome of another caller's request.
type try struct {
	place  *list.Element
	limit  int
	ttl    time.Duration
	early  bool          // it began before the present turn, so the reply of that turn is not too old for it
	done   chan struct{} // then it has the turn, has an answer, or must look again
	turn   bool
	answer error
}

// TryEnter takes the turn for name, or returns an error that answers the call: usually ErrHeld, if the lock is
// held or has waiters. While another caller's request is running, it waits for the outcome. If ctx ends first, the
// error is the server's last one, or that of ctx. A sharer needs no turn among other sharers: only the server knows
// whether there is room.
func (t *Table[H]) TryEnter(ctx context.Context, name string, limit int, ttl time.Duration) (*Queue[H], error) {
	s := t.lock(name)
	defer s.Unlock()
	for {
		q := s.queues[name]
		switch {
		case limit > share.Exclusive && (q == nil || q.onlySharersAhead()):
			return s.seat(name), nil
		case q == nil:
			return s.open(name, limit), nil
		}
		q.contend()
		switch status, current := q.status(); {
		case current && status.Held != nil:
			return nil, status.Held
		case current, quarantine.In(status.Failure) != nil: // the next request may be far off, so ask beside it
			return s.seat(name), nil
		case status.Held != nil && q.waiters.Len() > 0:
			return nil, driver.ErrHeld
		}
		w := &try{limit: limit, ttl: ttl, done: make(chan struct{})}
		w.place = q.tries.PushBack(w)
		s.Unlock()
		select {
		case <-w.done:
		case <-ctx.Done():
		}
		ended := ctx.Err() // not under the mutex: the caller's context may use a lock
		s.Lock()
		q.tries.Remove(w.place)
		switch {
		case w.turn && limit > share.Exclusive:
			return s.seat(name), nil
		case w.turn:
			return q, nil
		case w.answer != nil:
			return nil, w.answer
		case ended != nil:
			return nil, cmp.Or(q.failure, ended)
		}
	}
}

// Tried passes the error of a TryLock on to those that were waiting when it got its turn. Later ones
// need another request, since the lock may have been released before they began. Errors other than
// ErrHeld may depend on the TTL.
func (q *Queue[H]) Tried(ttl time.Duration, err error) {
	q.shard.Lock()
	defer q.shard.Unlock()
	if q.contention == nil {
		return
	}
	held := errors.Is(err, driver.ErrHeld)
	if q.failure = err; held {
		q.heldAt, q.failure = time.Now(), nil
	}
	q.answerTries(err, func(w *try) bool { return w.early && (held || w.ttl == ttl) })
}

// answerTries ends the exclusive tries that match. The lock may have room for sharers, so they ask
// the server if only tries are ahead of them, and otherwise look again.
func (q *Queue[H]) answerTries(answer error, match func(*try) bool) {
	for e := q.tries.Front(); e != nil; {
		w := e.Value.(*try)
		e = e.Next()
		switch {
		case w.limit > share.Exclusive:
			_, current := q.status()
			w.turn = !current && q.writers == 0
			q.endTry(w)
		case match(w):
			w.answer = answer
			q.endTry(w)
		}
	}
}

// passToTry gives the turn to the newest exclusive try, which has the most time left. It reports whether there is one.
func (q *Queue[H]) passToTry() bool {
	q.answerTries(nil, func(w *try) bool {
		w.early = true
		return false
	})
	if q.tries.Len() == 0 {
		return false
	}
	w := q.tries.Back().Value.(*try)
	w.turn = true
	q.endTry(w)
	return true
}

func (q *Queue[H]) endTry(w *try) {
	q.tries.Remove(w.place)
	close(w.done)
}
