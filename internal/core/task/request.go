package task

import (
	"context"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/core/clock"
)

// A Request is a context for calls of the driver. It ends at its deadline, with its parent, and when
// the Group closes. It has no channel and no timer until somebody calls Done.
//
// It has the parent's values, but not the parent's cause. That may be another lock's ErrHeld or
// ErrLost, and if a driver returned it, it would look like the server's reply.
type Request struct {
	group    context.Context // ends when the Group closes
	parent   context.Context
	values   context.Context
	deadline time.Time // zero if there is none
	watch    atomic.Pointer[watch]
}

// A watch is the ordinary context that a Request gets when somebody waits for its end.
type watch struct {
	context.Context
	cancel     context.CancelFunc
	stopParent func() bool
}

// canceled is the watch of all Requests that have ended without one.
var canceled = func() *watch {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return &watch{ctx, cancel, func() bool { return false }}
}()

// Request returns a context for work on behalf of a caller. BeginClose ends it.
func (g *Group) Request(caller context.Context, deadline time.Time) *Request {
	return &Request{group: g.open, parent: caller, values: context.WithoutCancel(caller), deadline: deadline}
}

// Background returns a context without values for work that goes on until EndClose, but at most for limit.
func (g *Group) Background(parent context.Context, limit time.Duration) *Request {
	return &Request{group: g.alive, parent: parent, values: context.Background(), deadline: time.Now().Add(limit)}
}

// Until returns a Request like r that ends at the time t at the latest. r.Cancel does not end it.
func (r *Request) Until(t time.Time) *Request {
	return &Request{group: r.group, parent: r.parent, values: r.values, deadline: clock.Earlier(r.deadline, t)}
}

// Values returns a context that has the caller's values, and never ends.
func (r *Request) Values() context.Context { return r.values }

// Value implements context.Context.
func (r *Request) Value(key any) any {
	v := r.values.Value(key)
	if w := r.watch.Load(); v == nil && w != nil {
		return w.Value(key) // so contexts that are derived from r need no goroutine
	}
	return v
}

// Deadline implements context.Context. It leaves out the parent's deadline.
func (r *Request) Deadline() (time.Time, bool) { return r.deadline, !r.deadline.IsZero() }

// Err implements context.Context.
func (r *Request) Err() error {
	switch {
	case r.parent.Err() != nil, r.group.Err() != nil:
		r.Cancel()
	case clock.Passed(r.deadline):
		<-r.watched().Done() // its timer is about to fire
	case r.watch.Load() == nil:
		return nil
	}
	return r.watch.Load().Err()
}

// Done implements context.Context.
func (r *Request) Done() <-chan struct{} {
	if r.watch.Load() == nil && r.parent.Err() != nil {
		r.Cancel() // a watch would end a moment later
	}
	return r.watched().Done()
}

// Cancel ends r. Call it when the work is done, even if r has ended.
func (r *Request) Cancel() {
	if !r.watch.CompareAndSwap(nil, canceled) {
		r.watch.Load().end()
	}
}

func (r *Request) watched() *watch {
	if r.watch.Load() == nil {
		w := new(watch)
		if r.deadline.IsZero() {
			w.Context, w.cancel = context.WithCancel(r.group)
		} else {
			w.Context, w.cancel = context.WithDeadline(r.group, r.deadline)
		}
		w.stopParent = context.AfterFunc(r.parent, w.cancel)
		if !r.watch.CompareAndSwap(nil, w) {
			w.end()
		}
	}
	return r.watch.Load()
}

func (w *watch) end() {
	w.cancel()
	w.stopParent()
}
