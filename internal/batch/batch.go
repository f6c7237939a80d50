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

// unwatched is how long a caller waits for its reply before it also watches its context. Most
// replies come sooner, and watching a context costs more than the rest of a call.
const unwatched = 10 * time.Millisecond

// timeSlice is how long Go lets a goroutine compute. A yield that takes so long costs more than a request.
const timeSlice = 10 * time.Millisecond

// maxWaiting is how many calls may wait. With more, a request starts however many are in flight.
// Callers of Go do not wait, so their calls could otherwise pile up behind a silent server.
const maxWaiting = 1 << 14

// Limits of a Pooled Batcher.
const (
	fewRequests = 8 // fit into the smallest default pool of go-redis
	maxSlow     = 250 * time.Millisecond
	maxDialing  = time.Second // TCP also waits so long before it tries to connect again
)

// A Batcher sends calls of type C, and returns a reply of type R for each. While requests
// are in flight, it gathers the calls that are made, and sends them together in the next
// request. A call that is made alone is sent at once.
type Batcher[C, R any] struct {
	// Slow is how long a request counts as in flight. On a slow network, calls wait no longer
	// than this to be sent. And a connection that has died silently does not hold up calls that
	// could use another one. Default: 10 ms. Set it before the first call of Do.
	Slow time.Duration

	// Even holds a request back while others are in flight, until it has at least two calls, and about half
	// as many as they. Otherwise callers that come one after another each get a request, and the rest must
	// share one. A request costs as much as several calls. Set Even before the first call of Do.
	Even bool

	// Pooled says that each request occupies a connection of a pool. If more than a few requests are
	// unanswered, each further one then doubles Slow, so calls gather here. Otherwise small requests would
	// queue at the pool, where each gets its turn just before its deadline, times out, and so breaks the
	// connection. That goes on when the server is back. Set Pooled before the first call of Do.
	Pooled bool

	// Dialing reports whether a request is opening a connection, and one for the waiting calls would open another.
	// Then they wait for a free connection, which usually comes sooner. It may be nil, and must not block.
	Dialing func(waiting int) bool

	send        func(context.Context, []C) []R
	maxInFlight int
	size        int

	mu       sync.Mutex
	queue    []*request[C, R] // not sent yet, oldest first; all but the last are full
	waiting  int              // calls in queue
	lastSize int              // of the latest request; the next one is probably similar
	running  int              // requests that have not returned
	inFlight []*request[C, R] // those of them that were not found to be slow
	carried  int              // calls in these requests
	timed    bool             // a timer will look for slow requests
	coming   bool             // a goroutine is about to take the waiting calls
	gather   bool             // the next such goroutine first lets other callers run
	closed   bool
}

// New returns a Batcher. It has at most maxInFlight requests in flight, besides slow ones, and
// each carries at most size calls.
//
// The function send sends one request and returns one reply for each call, in the same
// order. Its context ends when no caller waits for a reply any more. The deadline of this
// context is a little later than that of all callers, those that have left included, since some libraries respect only
// deadlines. The context has no values.
func New[C, R any](maxInFlight, size int, send func(context.Context, []C) []R) *Batcher[C, R] {
	return &Batcher[C, R]{Slow: 10 * time.Millisecond, send: send, maxInFlight: maxInFlight, size: size}
}

// Do sends c and waits for the reply. If ctx ends first, Do returns its error: at the deadline, or
// at most 10 ms after a cancellation. In that case sent reports whether c may have reached the
// server. A call that has not been sent when Do returns is never sent.
func (b *Batcher[C, R]) Do(ctx context.Context, c C) (reply R, sent bool, err error) {
	if err := ctx.Err(); err != nil {
		return reply, false, err
	}
	deadline, limited := ctx.Deadline()
	r, i := b.add(deadline, c, nil)
	if r == nil {
		return reply, false, ErrClosed
	}
	if !limited || time.Until(deadline) > unwatched {
		<-r.wakeup
	}
	if !r.isAnswered() {
		select {
		case <-r.answered:
		case <-ctx.Done():
		}
	}
	if r.isAnswered() {
		return r.reply(i), true, nil
	}
	return reply, b.leave(r, i), ctx.Err()
}

// Go is like Do, but does not wait, and the call cannot be canceled. Unless Go returns ErrClosed,
// it passes the reply to done when the request has returned, which may be after the deadline.
// done must not block.
func (b *Batcher[C, R]) Go(deadline time.Time, c C, done func(R)) error {
	if r, _ := b.add(deadline, c, done); r == nil {
		return ErrClosed
	}
	return nil
}

// Waiting returns the number of calls that have not been sent yet.
func (b *Batcher[C, R]) Waiting() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.waiting
}

// add adds a call to the last request in the queue, and returns its index there. After Close, the
// request is nil.
func (b *Batcher[C, R]) add(deadline time.Time, c C, done func(R)) (*request[C, R], int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil, 0
	}
	if n := len(b.queue); n == 0 || len(b.queue[n-1].calls) == b.size {
		b.queue = append(b.queue, &request[C, R]{calls: make([]C, 0, b.lastSize)})
	}
	r := b.queue[len(b.queue)-1]
	i := r.add(deadline, c, done)
	b.waiting++
	b.next()
	return r, i
}

// leave records that the caller of call i no longer waits. It reports whether r has been sent.
func (b *Batcher[C, R]) leave(r *request[C, R], i int) (sent bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	r.callers--
	if sent = r.cancel != nil; !sent {
		r.withdrawn = append(r.withdrawn, i)
		b.waiting--
	}
	switch {
	case r.callers > 0:
	case sent:
		r.cancel()
	default:
		b.queue = slices.DeleteFunc(b.queue, func(q *request[C, R]) bool { return q == r })
	}
	return sent
}

// canSend reports whether calls wait, and another request may start. The mutex is held.
func (b *Batcher[C, R]) canSend() bool {
	enough := b.waiting > 0 && (!b.Even || 2*b.waiting > b.carried+1)
	return enough && len(b.inFlight) < b.maxInFlight || b.waiting > maxWaiting
}

// next starts a request if there are waiting calls that nobody is about to take, and not too
// many requests in flight. Only calls that must wait cost a timer. The mutex is held.
func (b *Batcher[C, R]) next() {
	if b.coming || b.waiting == 0 || b.timed && !b.canSend() {
		return
	}
	pause := b.dropSlow()
	if b.canSend() {
		b.coming = true
		go b.run(b.gather)
		return
	}
	b.timed = true
	time.AfterFunc(pause, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.timed = false
		b.next()
	})
}

// dropSlow stops counting the slow requests as in flight, and returns when to look again. The mutex is held.
func (b *Batcher[C, R]) dropSlow() (pause time.Duration) {
	pause = b.Slow // replies to earlier requests can shorten slowAfter
	for _, r := range slices.Backward(b.inFlight) {
		if left := b.slowAfter(r) - time.Since(r.sent); left > 0 {
			pause = min(pause, left)
		} else {
			b.finish(r)
		}
	}
	return pause
}

// finish removes r from inFlight. It reports whether r was still there. The mutex is held.
func (b *Batcher[C, R]) finish(r *request[C, R]) (counted bool) {
	i := slices.Index(b.inFlight, r)
	if i >= 0 {
		b.inFlight = slices.Delete(b.inFlight, i, i+1)
		b.carried -= len(r.calls)
	}
	return i >= 0
}

// run sends requests until there are no waiting calls or too many requests in flight.
func (b *Batcher[C, R]) run(gather bool) {
	growStack(0)
	if gather {
		runtime.Gosched()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.coming = false; b.canSend(); {
		b.sendNext()
	}
	b.next() // for the calls that must wait
}

// growStack gives a new goroutine a stack of 16 KB while that is still empty. Otherwise Go would double it several
// times deep inside a request, and adjust each frame each time. That costs as much as all the rest of the request.
//
//go:noinline
func growStack(zero int) byte {
	if zero == 0 { // the frame is reserved anyway
		return 0
	}
	var frame [8 << 10]byte
	return frame[zero]
}

// sendNext sends the first request of the queue. It is called with the mutex held, and unlocks it
// while it waits.
func (b *Batcher[C, R]) sendNext() {
	r := b.queue[0]
	b.queue = slices.Delete(b.queue, 0, 1)
	ctx := r.seal()
	b.waiting -= len(r.calls)
	b.lastSize = len(r.calls)
	b.running++
	b.inFlight = append(b.inFlight, r)
	b.carried += len(r.calls)
	b.coming = false
	b.next() // for the calls that did not fit
	b.mu.Unlock()
	replies := b.send(ctx, r.calls)
	r.cancel()
	b.mu.Lock()
	b.running--
	b.coming = b.finish(r) || b.coming
	alone := len(r.calls) == 1 && b.waiting == 0 && b.running == 0
	b.mu.Unlock()
	answered := time.Now()
	r.answer(replies)
	// Many callers make their next call as soon as they have a reply. Let them run first, so
	// that the next request carries these calls too. For a lone caller, that would only wake another thread.
	if !alone {
		runtime.Gosched()
	}
	b.mu.Lock()
	b.coming = false
	// Callers that have shared this request often come back together, even after a little work.
	b.gather = len(r.calls) > 1 && time.Since(answered) < timeSlice
}

// slowAfter returns how long r counts as in flight. The mutex is held.
func (b *Batcher[C, R]) slowAfter(r *request[C, R]) time.Duration {
	switch {
	case len(r.calls) == b.size: // waiting cannot make a full request larger
	case b.Dialing != nil && b.Dialing(b.waiting):
		return maxDialing
	case b.Pooled && b.running > fewRequests:
		return min(b.Slow<<min(b.running-fewRequests, 16), maxSlow)
	}
	return b.Slow
}

// Close makes later calls fail with ErrClosed. Earlier calls are still sent. A Batcher has
// goroutines only during requests, so it needs no Close to free them.
func (b *Batcher[C, R]) Close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
}
