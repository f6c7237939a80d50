package queue

import (
	"slices"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/task"
)

// A Status is what the callers with the turn have learnt about a lock. The others may get no reply of their own.
// At most one field is set.
type Status struct {
	Held    error // an ErrHeld for the last known holder
	Failure error // why the server does not say whether the lock is held
}

// A Witness is a caller with the turn that waits for a holder. It would learn of a release, so the lock counts
// as held while a Witness is in touch with the server.
type Witness struct {
	// Failure returns the error of the last renewal of its place. It is nil for a caller that polls.
	Failure func() error
}

// Acquired records that a caller of this Client holds the lock.
func (q *Queue[H]) Acquired(holder H, metadata string) {
	q.shard.Lock()
	defer q.shard.Unlock()
	q.holder, q.metadata = holder, metadata
	q.seenHeld()
}

// Refused records that w waits for somebody else.
func (q *Queue[H]) Refused(w *Witness, metadata string) {
	q.shard.Lock()
	defer q.shard.Unlock()
	var none H
	q.holder, q.metadata = none, metadata
	q.contend()
	q.witnesses = append(q.witnesses, w)
	q.seenHeld()
}

// Forget records that w no longer waits. w may be nil.
func (q *Queue[H]) Forget(w *Witness) {
	if w == nil {
		return
	}
	q.shard.Lock()
	defer q.shard.Unlock()
	q.witnesses = slices.DeleteFunc(q.witnesses, func(other *Witness) bool { return other == w })
	if err := w.Err(); err != nil {
		q.failure = err
	}
	q.heldAt = time.Now()
}

// Failed records that the server has not said whether the lock is held.
func (q *Queue[H]) Failed(err error) {
	q.shard.Lock()
	defer q.shard.Unlock()
	var none H
	q.contend()
	q.holder, q.failure = none, err
	if quarantine.In(err) != nil { // the caller keeps the turn for the whole pause, so the TryLocks must look again
		q.answerTries(nil, func(*try) bool { return true })
	}
}

// Releasing records that the holder has begun to release the lock.
func (q *Queue[H]) Releasing() {
	q.shard.Lock()
	defer q.shard.Unlock()
	q.releasing = true
}

// seenHeld records a reply that somebody has the lock, and passes it on to the waiting TryLocks.
func (q *Queue[H]) seenHeld() {
	if q.contention != nil {
		q.heldAt, q.failure = time.Now(), nil
		q.answerTries(q.heldErr(), func(*try) bool { return true })
	}
}

// status also reports whether the Status is current, rather than that of an earlier turn. An earlier
// ErrHeld lasts as long as a request may: callers with short waits may all give up before one times out.
func (q *Queue[H]) status() (_ Status, current bool) {
	var none H
	switch {
	case q.holder != none:
		return Status{Held: q.heldErr()}, !q.releasing
	case len(q.witnesses) > 0:
		if err := q.witnesses[len(q.witnesses)-1].Err(); err != nil {
			return Status{Failure: err}, true
		}
		return Status{Held: q.heldErr()}, true
	case q.failure == nil && time.Since(q.heldAt) <= task.MaxCall:
		return Status{Held: q.heldErr()}, false
	}
	return Status{Failure: q.failure}, false
}

// Err returns the error of the last renewal of w's place. w may be nil.
func (w *Witness) Err() error {
	if w == nil || w.Failure == nil {
		return nil
	}
	return w.Failure()
}

func (q *Queue[H]) heldErr() error {
	if q.metadata == "" {
		return driver.ErrHeld
	}
	return &driver.HeldError{Metadata: q.metadata}
}
