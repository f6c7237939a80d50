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

const (
	firstLimit = 1024
	minLimit   = 2
	spare      = 8 // for calls that arrive together by chance
	// The limit falls by shrink for a request without a reply, and rises by grow for a slow reply. So it
	// settles where one request in 40 is wasted.
	shrink, grow = 2, 0.05
	// probe is the pause after which a request is sent even at the limit. The running ones may hang
	// on a dead connection or shard.
	probe = 500 * time.Millisecond
)

var errBusy = errors.New("not sent, since the server has not answered earlier requests")

// A Throttle belongs to one Client.
type Throttle struct {
	slow time.Duration // the longest wait at the server that leaves the renewals ample time

	mu       sync.Mutex
	limit    float64
	running  int
	waiters  list.List     // of chan Slot, newest first
	lastSent time.Time     // of a request that was not urgent
	hadRoom  time.Time     // when the latest request with a quick reply was sent
	fastest  time.Duration // of all replies; 0 before the first
	tooLong  time.Duration // of the last unanswered request
	lastErr  error         // nil after a reply
}

// New returns a Throttle for a Client whose locks mostly have this ttl.
func New(ttl time.Duration) *Throttle {
	return &Throttle{slow: max(ttl/15, 250*time.Millisecond), limit: firstLimit}
}

// A Slot allows one request.
type Slot struct {
	sent  time.Time
	among int // running requests, with this one
}

// Enter waits for a Slot, at most for timeout. An urgent request gets one at once. Otherwise the newest caller
// goes first, since it has the most time left. A patient one does not starve: it tries again after its timeout.
func (t *Throttle) Enter(ctx context.Context, timeout time.Duration, urgent bool) (Slot, error) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if urgent {
		t.running++
		return Slot{now, t.running}, nil
	}
	if t.hasRoom() || now.Sub(t.lastSent) >= probe {
		return t.take(now), nil
	}
	slot := make(chan Slot, 1)
	defer t.waiters.Remove(t.waiters.PushFront(slot))
	t.mu.Unlock()
	select {
	case s := <-slot:
		slot <- s
	case <-ctx.Done():
	case <-time.After(timeout):
	}
	t.mu.Lock()
	switch {
	case len(slot) > 0:
		return <-slot, nil
	case t.lastErr != nil:
		return Slot{}, fmt.Errorf("%w; the last error was: %v", errBusy, t.lastErr) //nolint:errorlint // it is about another lock
	}
	return Slot{}, errBusy
}

// Leave ends the request of s. err is nil if the server has answered, even with a refusal.
func (t *Throttle) Leave(s Slot, err error) {
	took := max(time.Since(s.sent), 1)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running--
	t.lastErr = err
	if err == nil {
		t.answered(s, took)
	} else {
		t.unanswered(s, took)
	}
	for t.hasRoom() && t.waiters.Len() > 0 {
		t.waiters.Remove(t.waiters.Front()).(chan Slot) <- t.take(time.Now())
	}
}

// answered adjusts the limit after a reply. A long round trip may be mere distance, so it lowers the limit only to
// as many requests as the server would answer in the time slow.
func (t *Throttle) answered(s Slot, took time.Duration) {
	if t.fastest == 0 || took < t.fastest {
		t.fastest = took
	}
	among, quick := float64(s.among), t.isQuick(took)
	switch {
	case t.limit > 2*among+spare: // the reply says nothing about so many requests
	case quick, took < t.tooLong/4:
		t.limit = max(t.limit, among) + 1 // doubles in a round trip
	default:
		t.limit += grow
	}
	if quick {
		t.hadRoom = s.sent
	} else if took > t.slow/4 {
		t.limit = max(minLimit, min(t.limit, among*t.slow.Seconds()/took.Seconds()))
	}
}

// unanswered lowers the limit, unless the load is not to blame: the request has failed quickly, or a later one
// had a quick reply.
func (t *Throttle) unanswered(s Slot, took time.Duration) {
	if !t.isQuick(took) && !t.hadRoom.After(s.sent) {
		t.limit, t.tooLong = max(minLimit, min(t.limit, float64(t.running+spare))-shrink), took
	}
}

func (t *Throttle) isQuick(took time.Duration) bool { return took < 2*t.fastest+10*time.Millisecond }

func (t *Throttle) hasRoom() bool { return t.running < int(t.limit) }

func (t *Throttle) take(now time.Time) Slot {
	t.running++
	t.lastSent = now
	return Slot{now, t.running}
}
