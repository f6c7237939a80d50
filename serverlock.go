package distlock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"example.com/distlock/driver"
)

// A serverLock is one attempt to acquire a lock and, once granted, the lock at the server.
// The holder type describes who uses the lock in this process.
type serverLock struct {
	c         *Client
	name      string
	ttl       time.Duration
	lock      driver.Lock
	s         *session
	mayRemain bool          // an earlier call may have left something at the server
	sent      time.Time     // start of the latest call of Acquire, Enqueue or Poll
	returned  chan struct{} // closed when f of the latest callLock has returned

	// Guarded by the Client's mutex.
	place      int      // index in s.locks; -1 after l has left the session
	h          *holder  // nil unless held
	leaveQueue func()   // ends the wait in the server's queue; nil if l is not waiting there
	revoked    error    // set when the server has announced that the lock is lost
	blocked    *cleanup // a cleanup that waits until the latest call has returned

	// For hand-offs.
	number      uint64 // from the server
	handOffs    int    // how often the lock has passed to another caller
	handOffTime span   // in which it may do so
}

// join adds l to the shared session for its TTL. If the driver has no sessions, l gets a
// lease of its own.
func (l *serverLock) join(ctx context.Context) (err error) {
	c := l.c
	d, ok := c.d.(driver.SessionDriver)
	if !ok {
		l.s = c.newSession(nil, l.ttl)
		l.s.add(l)
		return nil
	}
	c.mu.Lock()
	defer c.unlock()
	if l.s, err = c.sessionFor(ctx, d, l.ttl); err == nil {
		l.s.add(l)
	}
	return err
}

// startLease starts the lease of the lock or of the place in the queue. The mutex is held.
func (l *serverLock) startLease() {
	if l.s.server == nil && l.s.valid.length == 0 { // acquiring a lock does not extend a shared session
		l.s.extend(driver.Expiry{From: l.sent, TTL: l.ttl})
		l.s.renewAfter(l.sent)
	}
}

// onLost handles the server's announcement that the lock is lost. The driver's goroutine
// must not block, so the observer and the logger run in another one.
func (l *serverLock) onLost(reason error) {
	c := l.c
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spawn(func() {
		c.mu.Lock()
		defer c.unlock()
		l.revoked = errors.Join(ErrNotHeld, reason)
		if l.h != nil {
			l.h.checkClock() // if the lease has expired and its timer is late, report ReasonExpired
		}
		if l.h != nil {
			l.h.lose(ReasonRevoked, reason)
		}
	})
}

// callLock calls f, which calls Acquire, Enqueue, Wait, Poll or Release of l.lock. None of them
// may be called again before f has returned; see busy. If ctx ends and callLock returns
// before f, late receives the error of f, with the mutex held. A driver that is Prompt always
// returns in time.
func callLock[T any](ctx context.Context, l *serverLock, f func(context.Context) (T, error), late func(error)) (T, error) {
	if l.c.caps.Prompt {
		return f(ctx)
	}
	returned := make(chan struct{})
	l.returned = returned
	return call(ctx, l.c, func(ctx context.Context) (T, error) {
		defer close(returned)
		return f(ctx)
	}, func(_ T, err error) {
		l.c.mu.Lock()
		defer l.c.unlock()
		if late != nil {
			late(err)
		}
		if u := l.blocked; u != nil {
			l.blocked = nil
			u.start()
		}
	})
}

// busy reports whether the latest callLock's f is still running.
func (l *serverLock) busy() bool {
	if l.returned == nil {
		return false
	}
	select {
	case <-l.returned:
		return false
	default:
		return true
	}
}

// callGrace is how long call waits for a result after the context has ended.
const callGrace = 20 * time.Millisecond

// call runs f, which calls the driver, and returns its result. Some client libraries do not
// return when ctx ends. In that case call returns a *noAnswerError soon after the end of
// ctx, and f goes on in the background. When f returns, its result is passed to late,
// unless late is nil.
func call[T any](ctx context.Context, c *Client, f func(context.Context) (T, error), late func(T, error)) (T, error) {
	type result struct {
		v   T
		err error
	}
	results, abandoned := make(chan result), make(chan struct{})
	c.mu.Lock()
	c.spawn(func() {
		v, err := f(ctx)
		select {
		case results <- result{v, err}:
		case <-abandoned:
			if late != nil {
				late(v, err)
			}
		}
	})
	c.mu.Unlock()
	select {
	case r := <-results:
		return r.v, r.err
	case <-ctx.Done():
	}
	// Drivers that respect ctx return now, with an error that says more than ours.
	grace := time.NewTimer(callGrace)
	defer grace.Stop()
	select {
	case r := <-results:
		return r.v, r.err
	case <-grace.C:
		close(abandoned)
		var none T
		return none, c.noAnswer(ctx)
	}
}

// callErr is call for methods that return only an error.
func callErr(ctx context.Context, c *Client, f func(context.Context) error) error {
	_, err := call(ctx, c, func(ctx context.Context) (struct{}, error) { return struct{}{}, f(ctx) }, nil)
	return err
}

// noAnswerError is the error of a call that has not returned although its context
// is done.
type noAnswerError struct {
	from string // " from " and the server's address; empty if the driver is no fmt.Stringer
	err  error
}

func (e *noAnswerError) Error() string { return "no answer" + e.from + ": " + e.err.Error() }
func (e *noAnswerError) Unwrap() error { return e.err }

func (c *Client) noAnswer(ctx context.Context) error {
	e := &noAnswerError{err: ctx.Err()}
	if s, ok := c.d.(fmt.Stringer); ok {
		e.from = " from " + s.String()
	}
	return e
}
