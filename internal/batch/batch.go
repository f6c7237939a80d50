// Package batch lets many callers share one request to a server.
package batch

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"
)

// ErrClosed is the error of a call that was made after Close.
var ErrClosed = errors.New("connection is closed")

// grace is the time between the latest deadline of the callers and that of their request. It
// is long enough for the callers to leave first, with the errors of their own contexts.
const grace = 100 * time.Millisecond

// maxWaiting is how many calls may wait. With more, a request starts however many are in flight.
// Callers of Go do not wait, so their calls could otherwise pile up behind a silent server.
const maxWaiting = 1 << 14

// maxIdle is how many goroutines wait for calls. Others end.
const maxIdle = 8

// A Batcher sends calls of type C, and returns a reply of type R for each. While requests
// are in flight, it gathers the calls that are made, and sends them together in the next
// request. A call that is made alone is sent at once.
type Batcher[C, R any] struct {
	// Slow is how long a request counts as in flight. On a slow network, calls wait no longer
	// than this to be sent. And a connection that has died silently does not hold up calls that
	// could use another one. Default: 10 ms. Set it before the first call of Do.
	Slow time.Duration

	send        func(context.Context, []C) []R
	maxInFlight int
	size        int

	mu       sync.Mutex
	waiting  []*call[C, R] // not sent yet, oldest first
	inFlight int           // requests, without slow ones
	coming   bool          // a goroutine is about to take the waiting calls
	idle     int           // goroutines that wait for wake
	wake     chan struct{} // starts the next request
	closed   bool
}

type call[C, R any] struct {
	c        C
	deadline time.Time // zero if there is none
	reply    chan R    // for Do
	done     func(R)   // for Go
	req      *request  // nil if the call has not been sent
}

// A request carries the calls of several callers.
type request struct {
	cancel  context.CancelFunc
	callers int  // that still wait for their replies
	counts  bool // in inFlight
}

// finish removes r from inFlight. It reports whether r was still counted. The mutex is held.
func (b *Batcher[C, R]) finish(r *request) (counted bool) {
	counted = r.counts
	if counted {
		r.counts = false
		b.inFlight--
	}
	return counted
}

// New returns a Batcher. It has at most maxInFlight requests in flight, besides slow ones, and
// each carries at most size calls.
//
// The function send sends one request and returns one reply for each call, in the same
// order. Its context ends when no caller waits for a reply any more. The deadline of this
// context is a little later than that of all callers, since some libraries respect only
// deadlines. The context has no values.
func New[C, R any](maxInFlight, size int, send func(context.Context, []C) []R) *Batcher[C, R] {
	return &Batcher[C, R]{Slow: 10 * time.Millisecond, send: send, maxInFlight: maxInFlight, size: size, wake: make(chan struct{}, maxIdle)}
}

// Do sends c and waits for the reply. If ctx ends first, Do returns its error at once. In
// that case sent reports whether c may have reached the server. A call that has not been
// sent when its context ends is never sent.
func (b *Batcher[C, R]) Do(ctx context.Context, c C) (reply R, sent bool, err error) {
	if err := ctx.Err(); err != nil {
		return reply, false, err
	}
	w := &call[C, R]{c: c, reply: make(chan R, 1)}
	w.deadline, _ = ctx.Deadline()
	if !b.add(w) {
		return reply, false, ErrClosed
	}
	select {
	case r := <-w.reply:
		return r, true, nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if w.req == nil {
		i := slices.Index(b.waiting, w)
		b.waiting = slices.Delete(b.waiting, i, i+1)
		return reply, false, ctx.Err()
	}
	select {
	case r := <-w.reply:
		return r, true, nil
	default:
	}
	if w.req.callers--; w.req.callers == 0 {
		w.req.cancel()
	}
	return reply, true, ctx.Err()
}

// Go is like Do, but does not wait, and the call cannot be canceled. Unless Go returns ErrClosed,
// it passes the reply to done when the request has returned, which may be after the deadline.
// done must not block.
func (b *Batcher[C, R]) Go(deadline time.Time, c C, done func(R)) error {
	if !b.add(&call[C, R]{c: c, deadline: deadline, done: done}) {
		return ErrClosed
	}
	return nil
}

// Waiting returns the number of calls that have not been sent yet.
func (b *Batcher[C, R]) Waiting() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiting)
}

// add adds w to the waiting calls.
func (b *Batcher[C, R]) add(w *call[C, R]) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	b.waiting = append(b.waiting, w)
	b.next()
	return true
}

// canSend reports whether calls wait, and another request may start. The mutex is held.
func (b *Batcher[C, R]) canSend() bool {
	return len(b.waiting) > 0 && b.inFlight < b.maxInFlight || len(b.waiting) > maxWaiting
}

// next starts a request if there are waiting calls that nobody is about to take, and not too
// many requests in flight. The mutex is held.
func (b *Batcher[C, R]) next() {
	switch {
	case b.coming || !b.canSend():
		return
	case b.idle > 0:
		b.idle--
		b.wake <- struct{}{} // a goroutine is waiting for it
	default:
		go b.run()
	}
	b.coming = true
}

// run sends requests until there are no waiting calls or too many requests in flight. Then it
// waits for the next ones: a new goroutine for each request would be slower, since its stack
// would have to grow each time.
func (b *Batcher[C, R]) run() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		b.coming = false
		for b.canSend() {
			b.request()
		}
		if b.closed || b.idle == maxIdle {
			return
		}
		b.idle++
		b.mu.Unlock()
		_, ok := <-b.wake
		b.mu.Lock()
		if !ok { // closed
			return
		}
	}
}

// request sends one request. It is called with the mutex held, and unlocks it while it waits.
func (b *Batcher[C, R]) request() {
	n := min(len(b.waiting), b.size)
	calls := slices.Clone(b.waiting[:n])
	b.waiting = slices.Delete(b.waiting, 0, n)
	req := &request{callers: n, counts: true}
	b.inFlight++
	cs := make([]C, n)
	var latest time.Time
	limited := true
	for i, w := range calls {
		w.req = req
		cs[i] = w.c
		limited = limited && !w.deadline.IsZero()
		if w.deadline.After(latest) {
			latest = w.deadline
		}
	}
	var ctx context.Context
	if limited {
		ctx, req.cancel = context.WithDeadline(context.Background(), latest.Add(grace))
	} else {
		ctx, req.cancel = context.WithCancel(context.Background())
	}
	b.coming = false
	b.next() // for the calls that did not fit
	b.mu.Unlock()
	timer := time.AfterFunc(b.Slow, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.finish(req) {
			b.next()
		}
	})
	replies := b.send(ctx, cs)
	req.cancel()
	timer.Stop()
	b.mu.Lock()
	b.coming = b.finish(req) || b.coming
	b.mu.Unlock()
	for i, r := range replies {
		if w := calls[i]; w.done != nil {
			w.done(r)
		} else {
			w.reply <- r
		}
	}
	// Many callers make their next call as soon as they have a reply. Let them run first, so
	// that the next request carries these calls too.
	runtime.Gosched()
	b.mu.Lock()
	b.coming = false
}

// Close makes later calls fail with ErrClosed. Earlier calls are still sent. The goroutines
// of b end when the last request has returned.
func (b *Batcher[C, R]) Close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.closed = true
		b.idle = 0
		close(b.wake)
	}
}
