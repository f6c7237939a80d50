// Package throttle limits how many requests for new locks a Client has at the server. An overloaded server
// would otherwise work only for callers that have given up, and renewals would wait behind them. The package owns
// the limit and the callers that wait for it. It calls neither the driver nor another part.
package throttle

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"
)

const (
	// probe is the pause after which a request is sent even at the limit. The running ones may hang
	// on a dead connection or shard.
	probe = 500 * time.Millisecond
	// calm is the time without timeouts after which an overload is over.
	calm = 5 * time.Second
)

var errBusy = errors.New("not sent, since the server has not answered earlier requests")

// A Throttle belongs to one Client.
type Throttle struct {
	mu       sync.Mutex
	limit    limit
	running  int
	replies  int       // so far
	waiters  list.List // of chan Slot
	lastSent time.Time // of a request that was not urgent
	timedOut time.Time // when a waiter or a request last ran out of time
	lastErr  error     // nil after a reply
}

// New returns a Throttle.
func New() *Throttle { return &Throttle{limit: limit{useful: firstLimit, safe: math.Inf(1)}} }

// A Slot allows one request.
type Slot struct {
	sent    time.Time
	waited  time.Duration // before that
	timeout time.Duration // from the start of that wait
	among   int           // running requests, with this one
	replies int           // of the Throttle, when it was sent
}

// Enter waits for a Slot, at most for the timeout of the request. An urgent request gets one at once.
func (t *Throttle) Enter(ctx context.Context, timeout time.Duration, urgent bool) (s Slot, err error) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case urgent:
		t.running++
		s = Slot{sent: now, among: t.running, replies: t.replies}
	case t.hasRoom(), now.Sub(t.lastSent) >= probe:
		s = t.take(now)
	default:
		s, err = t.wait(ctx, now.Add(timeout))
		s.waited = time.Since(now)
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
		if t.next() == place && time.Since(t.lastSent) >= probe {
			return t.take(time.Now()), nil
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
	t.timedOut = time.Now()
	if t.lastErr != nil {
		return Slot{}, fmt.Errorf("%w; the last error was: %v", errBusy, t.lastErr) //nolint:errorlint // it is about another lock
	}
	return Slot{}, errBusy
}

// next returns the waiter that gets the next Slot. In an overload that is the newest, which has the most
// time left. A patient one does not starve, since it enters again after its timeout.
func (t *Throttle) next() *list.Element {
	if t.overloaded() {
		return t.waiters.Back()
	}
	return t.waiters.Front()
}

// Leave ends the request of s. err is nil if the server has answered, even with a refusal.
func (t *Throttle) Leave(s Slot, err error) {
	took := max(time.Since(s.sent), 1)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running--
	t.lastErr = err
	if err == nil {
		t.replies++
		s.among = max(s.among, t.replies-s.replies) // later requests may have reached the server first
		t.limit.answered(s, took, t.waiters.Len() == 0 && !t.overloaded())
	} else if t.limit.unanswered(s, took, t.running) || s.waited > 0 {
		t.timedOut = time.Now()
	}
	for t.hasRoom() && t.waiters.Len() > 0 {
		t.waiters.Remove(t.next()).(chan Slot) <- t.take(time.Now())
	}
}

func (t *Throttle) overloaded() bool { return time.Since(t.timedOut) < calm }

func (t *Throttle) hasRoom() bool { return t.running < t.limit.value() }

func (t *Throttle) take(now time.Time) Slot {
	t.running++
	t.lastSent = now
	return Slot{sent: now, among: t.running, replies: t.replies}
}
