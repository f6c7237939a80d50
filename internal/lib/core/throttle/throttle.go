// Package throttle limits how many requests for new locks a Client has at the server. An overloaded server
// would otherwise work only for callers that have given up, and renewals would wait behind them. The package owns
// the limit and the callers that wait for it. It calls neither the driver nor another part.
package throttle

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// probe is the pause after which a request is sent even at the limit. The running ones may hang on a dead connection
// or shard.
const probe = 500 * time.Millisecond

// ErrBusy is the error of a request that has not got a Slot.
var ErrBusy = errors.New("not sent, since the server has not answered earlier requests")

// A Throttle belongs to one Client, or to its calls for one shard. The zero Throttle is ready.
type Throttle struct {
	mu       sync.Mutex
	limit    limit
	running  int
	waiters  list.List // of chan Slot
	lastSent time.Time // of a First request
	gaveUpAt time.Time // when a caller that the limit had held back last gave up
	lastErr  error     // nil after a reply
}

// A Kind says what a request is for. Only First requests are held back.
type Kind int

// The kinds of requests.
const (
	First   Kind = iota // the first one of a call
	Retry               // follows one that has failed, and may have the lock already
	Further             // for another lock of a call that holds some
)

// A Slot allows one request.
type Slot struct {
	sent    time.Time
	timeout time.Duration
	kind    Kind
	waited  bool
	load    float64 // the running requests, with this one
}

// Enter waits for a Slot, at most for the timeout of the request.
func (t *Throttle) Enter(ctx context.Context, timeout time.Duration, kind Kind) (s Slot, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.limit.expire(now, t.waiters.Len() > 0 || t.shedding(now))
	if kind != First || t.hasRoom() || now.Sub(t.lastSent) >= probe {
		s = t.take(now, kind)
	} else {
		s, err = t.wait(ctx, now.Add(timeout))
		s.waited = true
	}
	s.timeout = timeout
	return s, err
}

// wait unlocks the mutex while it waits.
func (t *Throttle) wait(ctx context.Context, until time.Time) (Slot, error) {
	slot := make(chan Slot, 1)
	place := t.waiters.PushBack(slot)
	defer t.waiters.Remove(place)
	for ended := false; !ended; {
		if now := time.Now(); t.next(now) == place && now.Sub(t.lastSent) >= probe {
			return t.take(now, First), nil
		}
		t.mu.Unlock()
		select {
		case s := <-slot:
			slot <- s
		case <-ctx.Done():
		case <-time.After(min(probe, time.Until(until))):
		}
		ended = ctx.Err() != nil || time.Until(until) <= 0
		t.mu.Lock()
		if len(slot) > 0 {
			return <-slot, nil
		}
	}
	t.gaveUpAt = time.Now()
	if t.lastErr != nil {
		return Slot{}, fmt.Errorf("%w; the last error was: %v", ErrBusy, t.lastErr) //nolint:errorlint // it is about another lock
	}
	return Slot{}, ErrBusy
}

// next returns the waiter that gets the next Slot. If not all can be served, that is the newest, which has the most
// time left. A patient one does not starve, since it enters again after its timeout.
func (t *Throttle) next(now time.Time) *list.Element {
	if t.shedding(now) {
		return t.waiters.Back()
	}
	return t.waiters.Front()
}

// Leave ends the request of s. err is nil if the server has granted the lock, or said that it is held. unanswered says
// that err comes from a timeout or a cancel. Other errors are no sign of overload.
func (t *Throttle) Leave(s Slot, err error, unanswered bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.running--
	switch t.lastErr = err; {
	case err == nil:
		t.limit.answered(now, s)
	case unanswered:
		t.limit.unanswered(now, s)
		if s.waited {
			t.gaveUpAt = now
		}
	default:
		t.limit.failed(now)
	}
	for t.hasRoom() && t.waiters.Len() > 0 {
		t.waiters.Remove(t.next(now)).(chan Slot) <- t.take(now, First)
	}
	if t.running == 0 {
		t.limit.queue.empty(now)
	}
}

// Silence returns for how long requests have waited in vain since the server's last reply. It starts again from zero
// after a minute without requests.
func (t *Throttle) Silence() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.limit.queue.silenceAt(time.Now())
}

func (t *Throttle) shedding(now time.Time) bool { return now.Sub(t.gaveUpAt) < window }

func (t *Throttle) hasRoom() bool { return t.running < t.limit.value() }

func (t *Throttle) take(now time.Time, kind Kind) Slot {
	if t.running++; kind == First {
		t.lastSent = now
		t.limit.failures.begin(now)
	}
	load := float64(t.running)
	// The exact limit lets fractions add up. The other kinds exceed it all the time, which must not raise it.
	if t.running == t.limit.value() || kind != First && !t.hasRoom() {
		load = max(minLimit, t.limit.size)
	}
	return Slot{sent: now, kind: kind, load: load}
}
