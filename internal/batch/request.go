package batch

import (
	"context"
	"slices"
	"time"
)

// A request carries the calls of several callers. They share its channels, so a call needs no
// allocation. The mutex of the Batcher guards a request until it is sealed, and after that only
// callers.
type request[C, R any] struct {
	calls     []C
	withdrawn []int         // indexes of the calls whose callers left before seal
	callbacks []callback[R] // of Go
	callers   int           // that still wait for their replies
	deadline  time.Time     // the latest one of the callers
	unlimited bool          // a caller has no deadline

	cancel context.CancelFunc // nil before seal
	sent   time.Time          // the time of seal

	replies  []R
	answered chan struct{} // closed when replies is set; nil without callers of Do
	wakeup   chan struct{} // closed after answered, or by timer
	timer    *time.Timer
}

type callback[R any] struct {
	index int
	done  func(R)
}

// add adds a call and returns its index. done is nil if the caller waits.
func (r *request[C, R]) add(deadline time.Time, c C, done func(R)) int {
	i := len(r.calls)
	r.calls = append(r.calls, c)
	r.callers++
	r.unlimited = r.unlimited || deadline.IsZero()
	if deadline.After(r.deadline) {
		r.deadline = deadline
	}
	switch {
	case done != nil:
		r.callbacks = append(slices.Grow(r.callbacks, cap(r.calls)-i), callback[R]{i, done})
	case r.answered == nil:
		r.answered, r.wakeup = make(chan struct{}), make(chan struct{})
		r.timer = time.AfterFunc(unwatched, func() { close(r.wakeup) })
	}
	return i
}

// seal removes the withdrawn calls, and returns the context for sending the others.
func (r *request[C, R]) seal() (ctx context.Context) {
	slices.Sort(r.withdrawn)
	for _, i := range slices.Backward(r.withdrawn) {
		r.calls = slices.Delete(r.calls, i, i+1)
	}
	r.sent = time.Now()
	ctx, r.cancel = RequestContext(r.deadline, !r.unlimited)
	return ctx
}

// RequestContext returns a context for a request whose callers wait until deadline, if limited is true.
// It lasts a little longer, and has no values.
func RequestContext(deadline time.Time, limited bool) (context.Context, context.CancelFunc) {
	if limited {
		return context.WithDeadline(context.Background(), deadline.Add(grace))
	}
	return context.WithCancel(context.Background())
}

// answer passes the replies to the callers.
func (r *request[C, R]) answer(replies []R) {
	r.replies = replies
	if r.answered != nil {
		close(r.answered)
		if r.timer.Stop() {
			close(r.wakeup)
		}
	}
	for _, c := range r.callbacks {
		c.done(r.reply(c.index))
	}
}

func (r *request[C, R]) isAnswered() bool {
	select {
	case <-r.answered:
		return true
	default:
		return false
	}
}

// reply returns the reply to the call for which add has returned i.
func (r *request[C, R]) reply(i int) R {
	removed, _ := slices.BinarySearch(r.withdrawn, i)
	return r.replies[i-removed]
}
