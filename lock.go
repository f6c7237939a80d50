package distlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/lib/core/cleanup"
)

// A Lock is a lock that was acquired by Lock or TryLock. Its methods are safe for
// concurrent use. A nil or zero Lock is not held.
type Lock struct {
	h    *holder
	lost atomic.Pointer[chan struct{}] // nil until somebody asks for it, or the lock is lost

	scoped atomic.Bool // the function of Do or the like has begun; see overrun

	// Guarded by the holder's mutex.
	contexts map[any]*workContext // those that Context has returned, by parent, until they end
	err      error                // nil while this handle holds the lock; then the reason why not
	unlocked bool                 // Unlock was called
	releases bool                 // that call has begun the release
	reported bool                 // an Unlock has returned the result of the release
}

// A workContext is a context that Lock.Context has returned.
type workContext struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	forget func() bool // stops the call that removes it when its parent ends
}

var closedChan = func() chan struct{} { ch := make(chan struct{}); close(ch); return ch }()

// Name returns the lock's name.
func (l *Lock) Name() string {
	if l.isZero() {
		return ""
	}
	return l.h.attempt.Name()
}

// Token returns the fencing token. It never changes, not even after a loss: a late holder
// sends its old token, and the database refuses it.
//
// Claim the data with the token at the start of each transaction that reads or writes them.
// Package fence does that in one call, for PostgreSQL, SQLite, Redis, etcd and data in memory.
// For a shared lock, see [WithLimit].
func (l *Lock) Token() Token {
	if l.isZero() {
		return 0
	}
	return l.h.token
}

// ValidUntil returns the time at which the lock is lost unless it is renewed before. Until
// then nobody else can get it, on the assumptions that the documentation of the backend
// states. It returns the zero Time if the lock is not held.
func (l *Lock) ValidUntil() time.Time {
	if l.isZero() {
		return time.Time{}
	}
	h := l.h
	h.lock()
	defer h.unlock()
	if l.err != nil {
		return time.Time{}
	}
	return h.limits.earlier(h.attempt.Lease().Valid().End())
}

// Context returns a context for the work. It is derived from ctx, and also ends when the lock
// is lost or released; [context.Cause] then returns a *LostError or ErrReleased. The lock keeps
// one context for each ctx until either ends. So in a long loop, derive the contexts of the
// steps from one that Context has returned.
func (l *Lock) Context(ctx context.Context) context.Context {
	if l.isZero() {
		ctx, cancel := context.WithCancelCause(ctx)
		cancel(ErrNotHeld)
		return ctx
	}
	// A loop may call Context as long as it holds the lock, so each parent has one context.
	var parent any = ctx
	if !reflect.ValueOf(ctx).Comparable() {
		parent = new(byte) // has no equal
	}
	h := l.h
	// Do not hold the mutex here: the Err of ctx may use the lock.
	work, cancel := context.WithCancelCause(context.WithValue(ctx, heldKey{h.c, l.Name()}, h))
	h.lock()
	defer h.unlock()
	if l.err != nil {
		cancel(l.err)
		return work
	}
	if w := l.contexts[parent]; w != nil {
		cancel(nil)
		return w.ctx
	}
	w := &workContext{ctx: work, cancel: cancel}
	l.keep(parent, w)
	w.forget = context.AfterFunc(work, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(l.contexts, parent)
	})
	return work
}

// cancelAtEnd makes another context end with l, at the same moment as those of Context.
func (l *Lock) cancelAtEnd(cancel context.CancelCauseFunc) {
	l.h.lock()
	defer l.h.unlock()
	if l.err != nil {
		cancel(l.err)
		return
	}
	w := &workContext{cancel: cancel, forget: func() bool { return true }}
	l.keep(w, w)
}

func (l *Lock) keep(key any, w *workContext) {
	if l.contexts == nil {
		l.contexts = map[any]*workContext{}
	}
	l.contexts[key] = w
}

// Lost returns a channel that is closed when the lock is lost. Unlock does not close it. If
// the lock could not be renewed, the channel is closed before somebody else can get the
// lock. If the lock was taken away at the server, for example by [Client.ForceUnlock],
// somebody else may already have it.
func (l *Lock) Lost() <-chan struct{} {
	if l.isZero() {
		return closedChan
	}
	if l.lost.Load() == nil {
		l.lost.CompareAndSwap(nil, new(make(chan struct{})))
	}
	return *l.lost.Load()
}

// Err returns nil while the lock is held, a *LostError after a loss, and ErrReleased after
// Unlock. It reads the clock, so the result is right even if the process has just been
// paused and its timers are late.
func (l *Lock) Err() error {
	if l.isZero() {
		return ErrNotHeld
	}
	l.h.lock()
	defer l.h.unlock()
	return l.err
}

// Renew renews the lease now. Locks are renewed automatically, so this is for those with
// [WithFixedLease]. After an error that does not match ErrLost, the lock is still held. Renew
// does not extend the time of [WithMaxHold].
func (l *Lock) Renew(ctx context.Context) error {
	if l.isZero() {
		return ErrNotHeld
	}
	h, before := l.h, time.Now()
	err := cmp.Or(l.Err(), contextError(ctx))
	if err == nil {
		call, cancel := context.WithCancel(ctx)
		defer cancel()
		if err = classify(h.attempt.Lease().Renew(l.Context(call))); err != nil && ctx.Err() != nil {
			err = newWaitError(contextError(ctx))
		}
	}
	h.lock()
	defer h.unlock()
	switch limits := h.limits; {
	case l.err != nil:
		err = l.endedErr()
	case err == nil && limits != nil && before.After(limits.fixed.From):
		limits.fixed.From = before
		h.c.clock.Urgent.Set(&limits.timer, h, limits.earlier(time.Time{}))
	}
	return h.wrap("renew", err)
}

// Unlock releases the lock, and returns nil when the server has confirmed it. It retries
// after network errors, until the time of [WithReleaseTimeout] is over. After that, the
// release goes on in the background, and another Unlock waits for it. With [WithHandOff], Unlock
// may instead pass the lock to another goroutine, and then returns nil at once.
//
// The error matches ErrLost if the lock was lost, and ErrNotHeld if it was released before.
// Call Unlock after a loss, too, when the work has stopped: the next holder need not wait for
// the end of [WithSafetyMargin] then.
func (l *Lock) Unlock() error {
	if l.isZero() {
		return ErrNotHeld
	}
	h := l.h
	h.lock()
	switch others := h.forget(l); {
	case l.releases:
		h.mu.Unlock()
		return h.wrap("unlock", l.unlockAgain())
	case l.err == nil && others:
		l.end(ErrReleased)
		h.mu.Unlock()
		return nil
	case l.err == nil:
		return h.wrap("unlock", l.unlockLast())
	default: // the lock was lost, or other handles held it when this one was unlocked
		err := l.endedErr()
		h.unlock()
		if u := h.awaitCleanUp(); u != nil && !others {
			u.HoldersStopped()
		}
		return h.wrap("unlock", err)
	}
}

// unlockLast hands the lock off, or releases it. It is called with the mutex held, and unlocks it.
func (l *Lock) unlockLast() (err error) {
	h, c, now := l.h, l.h.c, time.Now()
	c.tasks.Add()      // Close waits until the lock is released, or has a cleanup or a new holder
	l.end(ErrReleased) // forget has removed it from the other handles
	h.end(ErrReleased)
	outcome := cleanup.Outcome{Done: true}
	if h.handOff() {
		h.mu.Unlock()
		c.tasks.Done()
	} else {
		l.releases = true
		u := h.tryRelease()
		c.tasks.Done()
		if u != nil {
			outcome = u.Wait(now.Add(c.cfg.releaseTimeout), false)
		}
		err = l.result(outcome)
	}
	c.emit(h.ctx, Event{Kind: EventReleased, Name: l.Name(), Token: h.token, At: now, Held: now.Sub(h.since), Err: outcome.Err})
	return err
}

// unlockAgain waits for the release that an earlier Unlock has begun.
func (l *Lock) unlockAgain() error {
	until := time.Now().Add(l.h.c.cfg.releaseTimeout)
	outcome := cleanup.Outcome{Done: true}
	l.h.releasing.Wait()
	if u := l.h.release; u != nil {
		outcome = u.Wait(until, true)
	}
	return l.result(outcome)
}

// result returns the error of Unlock. Only the first call that finds the lock released returns nil.
func (l *Lock) result(o cleanup.Outcome) error {
	h := l.h
	switch {
	case errors.Is(o.Stopped, context.DeadlineExceeded):
		return newWaitError(fmt.Errorf("release timeout of %v: %w", h.c.cfg.releaseTimeout, o.Stopped), o.Err)
	case o.Stopped != nil:
		return newWaitError(ErrClosed, o.Err)
	case !o.Done:
		return o.Err
	case o.Err != nil: // the server did not have the lock any more
		return &LostError{Name: l.Name(), Token: h.token, Reason: ReasonRevoked, At: o.At, Err: o.Err}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if l.reported {
		return ErrNotHeld
	}
	l.reported = true
	return nil
}

func (l *Lock) endedErr() error {
	if errors.Is(l.err, ErrReleased) {
		return ErrNotHeld
	}
	return l.err
}

// wasted records that the caller's context has ended before it could use l.
func (l *Lock) wasted(ctx context.Context) {
	if !l.isZero() && l.h.waited > 0 {
		l.h.c.queues.Wasted(l.Name(), l.h.waited+time.Since(l.h.since), canceled(ctx))
	}
}

// closed reports whether l's Client is closed.
func (l *Lock) closed() bool { return !l.isZero() && l.h.c.tasks.Closing() }

// isZero reports whether l is nil or the zero Lock.
func (l *Lock) isZero() bool { return l == nil || l.h == nil }

// end ends l with the reason why, unless it has ended before. It closes the Lost channel last, so that
// a user who sees it closed also sees the error and the ended contexts.
func (l *Lock) end(why error) {
	if l.err != nil {
		return
	}
	l.err = why
	for _, w := range l.contexts {
		w.forget()
		w.cancel(why)
	}
	l.contexts = nil
	if !errors.Is(why, ErrReleased) && !l.lost.CompareAndSwap(nil, &closedChan) {
		close(*l.lost.Load())
	}
}
