// Package throttle limits how many requests for new locks a Client has at the server. An overloaded server
// would otherwise work only for callers that have given up, and renewals would wait behind them. The package owns
// the limits and the callers that wait for them. It calls neither the driver nor another part.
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
const probe = 800 * time.Millisecond

// ErrBusy is the error of a request that has not got a Slot.
var ErrBusy = errors.New("not sent, since the server has not answered earlier requests")

// A Throttle belongs to one Client, or to its calls for one shard. The zero Throttle is ready.
type Throttle struct {
	mu       sync.Mutex
	limit    limit
	silence  silence
	running  int
	waiters  list.List // of chan Slot; the last one goes first, since it has the most time left
	lastSent time.Time
	lastErr  error // nil after a reply
}

// A Kind says what a request is for.
type Kind int

// The kinds of requests.
const (
	First   Kind = iota // the first one of a call
	Retry               // follows one that has failed
	Further             // for another lock of a call that holds some; it is never held back
)

// A Slot allows one request.
type Slot struct {
	kind   Kind
	budget time.Duration // for the reply; it leaves a margin to the timeout of a renewal
	sent   time.Time
	waited time.Duration // for the Slot
	load   float64       // the running requests, with this one
}

// Enter waits for a Slot, at most for the timeout of the request. A patient call then enters again, and so does not starve.
func (t *Throttle) Enter(ctx context.Context, timeout time.Duration, kind Kind) (s Slot, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.limit.expire(now)
	if kind == Further || t.hasRoom() || now.Sub(t.lastSent) >= probe {
		s = t.take(now)
	} else {
		s, err = t.wait(ctx, now.Add(timeout), kind)
	}
	s.kind, s.budget, s.waited = kind, timeout*3/5, s.sent.Sub(now)
	return s, err
}

// wait unlocks the mutex while it waits.
func (t *Throttle) wait(ctx context.Context, until time.Time, kind Kind) (Slot, error) {
	slot := make(chan Slot, 1)
	place := t.waiters.PushBack(slot)
	defer t.waiters.Remove(place)
	for ended := false; !ended; {
		now := time.Now()
		if kind == First { // retries for a dead shard must not keep the limit in force
			t.limit.neededAt = now
		}
		if t.waiters.Back() == place && now.Sub(t.lastSent) >= probe {
			return t.take(now), nil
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
	if t.lastErr != nil {
		return Slot{}, fmt.Errorf("%w; the last error was: %v", ErrBusy, t.lastErr) //nolint:errorlint // it is about another lock
	}
	return Slot{}, ErrBusy
}

// Leave ends the request of s. err is nil if the server has granted the lock, or said that it is held. unanswered says
// that err comes from a timeout or a cancel. Other errors are no sign of overload.
func (t *Throttle) Leave(s Slot, err error, unanswered bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.running--
	if t.lastErr = err; unanswered {
		t.silence.extend(now, s.sent)
		t.limit.missed(now, s)
	} else {
		t.silence.end(now)
		t.limit.answered(now, s)
	}
	for t.hasRoom() && t.waiters.Len() > 0 {
		t.waiters.Remove(t.waiters.Back()).(chan Slot) <- t.take(now)
	}
}

// Silence returns for how long requests have waited in vain since the server's last reply. It starts again from zero
// after a minute without requests.
func (t *Throttle) Silence() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.silence.at(time.Now())
}

func (t *Throttle) hasRoom() bool { return t.running < t.limit.value() }

func (t *Throttle) take(now time.Time) Slot {
	t.running++
	t.lastSent = now
	return Slot{sent: now, load: float64(t.running)}
}
