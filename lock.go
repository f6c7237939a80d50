package distlock

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"time"
)

// A holder is a lock that is held by this process, from the return of Lock until Unlock or
// until the lock is lost. Contexts carry the holder. Re-entry gives it more than one
// handle. The Client's mutex guards it.
type holder struct {
	c       *Client
	l       *serverLock
	token   Token
	since   time.Time
	max     span            // from WithMaxHold
	fixed   span            // from WithFixedLease, for a lock on a shared session
	limit   timer           // fires at the end of max or fixed, whichever is earlier
	ended   error           // nil while the lock is held; then ErrReleased or a *LostError
	handles []*Lock         // whose Unlock has not been called
	release *cleanup        // set when ended, except by a hand-off
	ctx     context.Context // passed to the observers and the logger
	queue   *localQueue
}

// A Lock is a lock that was acquired by Lock or TryLock. Its methods are safe for
// concurrent use. A nil or zero Lock is not held.
type Lock struct {
	h     *holder
	ended chan struct{} // closed when this handle no longer holds the lock
	lost  chan struct{}

	// Guarded by the Client's mutex.
	contexts map[any]*workContext // those that Context has returned, by parent, until they end
	err      error                // nil while this handle holds the lock; then the reason why not
	release  *cleanup             // set by the Unlock that released the lock
	again    error                // what Unlock returns after it has returned the result of release
}

// A workContext is a context that Lock.Context has returned.
type workContext struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	forget func() bool // stops the call that removes it when its parent ends
}

type heldKey struct {
	c    *Client
	name string
}

var closedChan = func() chan struct{} { ch := make(chan struct{}); close(ch); return ch }()

// newHandle returns a new Lock for h. The mutex is held.
func (h *holder) newHandle() *Lock {
	l := &Lock{h: h, ended: make(chan struct{}), lost: make(chan struct{})}
	h.handles = append(h.handles, l)
	return l
}

// forget removes l from the handles. The mutex is held.
func (h *holder) forget(l *Lock) {
	h.handles = slices.DeleteFunc(h.handles, func(other *Lock) bool { return other == l })
}

// Name returns the lock's name.
func (l *Lock) Name() string {
	if l.isZero() {
		return ""
	}
	return l.h.l.name
}

// Token returns the fencing token. It never changes, not even after a loss: a late holder
// sends its old token, and the database refuses it.
//
// Claim the data with the token at the start of each transaction that reads or writes them.
// Package fence does that in one call, for PostgreSQL, SQLite, Redis, etcd and data in memory.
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
	if l.Err() != nil {
		return time.Time{}
	}
	c := l.h.c
	c.mu.Lock()
	defer c.mu.Unlock()
	until := l.h.l.s.valid.end()
	for _, s := range []span{l.h.max, l.h.fixed} {
		if s.length > 0 && s.end().Before(until) {
			until = s.end()
		}
	}
	return until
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
	c := l.h.c
	// Do not hold the mutex here: the methods of ctx may use the lock.
	work, cancel := context.WithCancelCause(context.WithValue(ctx, heldKey{c, l.h.l.name}, l.h))
	c.mu.Lock()
	defer c.unlock()
	l.h.checkClock()
	if l.err != nil {
		cancel(l.err)
		return work
	}
	if w := l.contexts[parent]; w != nil {
		cancel(nil)
		return w.ctx
	}
	w := &workContext{ctx: work, cancel: cancel}
	if l.contexts == nil {
		l.contexts = map[any]*workContext{}
	}
	l.contexts[parent] = w
	w.forget = context.AfterFunc(work, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(l.contexts, parent)
	})
	return work
}

// Lost returns a channel that is closed when the lock is lost. Unlock does not close it. If
// the lock could not be renewed, the channel is closed before somebody else can get the
// lock. If the lock was taken away at the server, for example by [Client.ForceUnlock],
// somebody else may already have it.
func (l *Lock) Lost() <-chan struct{} {
	if l.isZero() {
		return closedChan
	}
	return l.lost
}

// Err returns nil while the lock is held, a *LostError after a loss, and ErrReleased after
// Unlock. It reads the clock, so the result is right even if the process has just been
// paused and its timers are late.
func (l *Lock) Err() error {
	if l.isZero() {
		return ErrNotHeld
	}
	c := l.h.c
	c.mu.Lock()
	defer c.unlock()
	l.h.checkClock()
	return l.err
}

// Renew renews the lease now. Locks are renewed automatically, so this is for those with
// [WithFixedLease]. After an error that does not match ErrLost, the lock is still held. Renew
// does not extend the time of [WithMaxHold].
func (l *Lock) Renew(ctx context.Context) error {
	if l.isZero() {
		return ErrNotHeld
	}
	h, c := l.h, l.h.c
	c.mu.Lock()
	h.checkClock()
	if l.err != nil {
		defer c.unlock()
		return h.wrap("renew", l.endedErr())
	}
	before := time.Now()
	renewed := h.l.s.renewNow()
	c.unlock()
	var err error
	select {
	case err = <-renewed:
	case <-ctx.Done():
		err = contextError(ctx)
	case <-l.ended:
	}
	c.mu.Lock()
	defer c.unlock()
	h.checkClock()
	switch {
	case l.err != nil:
		err = l.endedErr()
	case err == nil && h.fixed.length > 0 && before.After(h.fixed.from):
		h.fixed.from = before
		h.setLimit()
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
	h, c := l.h, l.h.c
	c.mu.Lock()
	defer c.unlock()
	h.checkClock()
	switch {
	case l.err == nil && len(h.handles) > 1: // other handles still hold the lock
		h.forget(l)
		l.endHandle(ErrReleased)
		return nil
	case l.err == nil:
		if h.handOff() {
			return nil
		}
		h.end(ErrReleased)
		h.release = h.l.cleanup()
		l.release = h.release
		h.queue.set(queueBusy)
		now := time.Now()
		err := l.awaitRelease(true)
		c.emit(h.ctx, Event{Kind: EventReleased, Name: h.l.name, Token: h.token, At: now, Held: now.Sub(h.since), Err: l.release.err})
		return h.wrap("unlock", err)
	case l.release == nil: // the lock was lost, or other handles held it when this one was unlocked
		h.forget(l)
		if u := h.release; len(h.handles) == 0 && u != nil && u.grace.running() {
			u.holdersStopped()
		}
		return h.wrap("unlock", l.endedErr())
	}
	return h.wrap("unlock", l.awaitRelease(false))
}

// awaitRelease waits until the release is confirmed, and returns the result. After nil, the
// next call returns ErrNotHeld. first is set for the Unlock that starts the release. awaitRelease
// is called with the mutex held, and unlocks it while it waits.
func (l *Lock) awaitRelease(first bool) error {
	u, c := l.release, l.h.c
	tries, until := u.tries, time.Now().Add(c.cfg.releaseTimeout)
	if first {
		u.busy = true
		u.try()
		l.h.queue.pass() // the next local caller does not wait for retries of the release
	} else if u.retry.running() {
		u.retry.set(c, time.Now()) // retry now instead of after the pause
	}
	if err := u.wait(until, tries); err != nil {
		return err
	}
	if l.again != nil {
		return l.again
	}
	l.again = ErrNotHeld
	if u.err != nil { // the server did not have the lock any more
		l.again = &LostError{Name: l.h.l.name, Token: l.h.token, Reason: ReasonRevoked, At: time.Now(), Err: u.err}
		return l.again
	}
	return nil
}

func (l *Lock) endedErr() error {
	if errors.Is(l.err, ErrReleased) {
		return ErrNotHeld
	}
	return l.err
}

// isZero reports whether l is nil or the zero Lock.
func (l *Lock) isZero() bool { return l == nil || l.h == nil }

func (h *holder) wrap(op string, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Op: op, Backend: h.c.caps.Backend, Name: h.l.name, Err: err}
}

// checkClock ends the lock if its time is over, even if no timer has fired yet.
func (h *holder) checkClock() {
	if h.ended != nil {
		return
	}
	c, s := h.c, h.l.s
	switch {
	case c.remaining(s.valid) <= 0:
		s.lose(ReasonExpired, s.lastErr)
	case h.fixed.length > 0 && c.remaining(h.fixed) <= 0:
		h.lose(ReasonExpired, nil)
	case h.max.length > 0 && c.remaining(h.max) <= 0:
		h.lose(ReasonMaxHold, nil)
	}
}

// setLimit sets the timer for the end of h.max or h.fixed.
func (h *holder) setLimit() {
	var at time.Time
	for _, s := range []span{h.max, h.fixed} {
		if s.length > 0 && (at.IsZero() || s.end().Before(at)) {
			at = s.end()
		}
	}
	if !at.IsZero() && h.ended == nil {
		h.limit.owner = timerFunc(h.checkClock)
		h.limit.set(h.c, at)
	}
}

// end ends h and all its handles, with the reason why. The caller releases the lock at the
// server, or hands it off.
func (h *holder) end(why error) {
	h.ended = why
	h.l.h = nil
	h.limit.stop(h.c)
	delete(h.c.holders, h)
	for _, l := range h.handles {
		l.endHandle(why)
	}
}

// endHandle ends l with the reason why. It closes the Lost channel last, so that a user who
// sees it closed also sees the error and the ended contexts.
func (l *Lock) endHandle(why error) {
	l.err = why
	for _, w := range l.contexts {
		w.forget()
		w.cancel(why)
	}
	l.contexts = nil
	close(l.ended)
	if !errors.Is(why, ErrReleased) {
		close(l.lost)
	}
}

// lose ends h with a LostError. The lock is released when its holders have stopped.
func (h *holder) lose(reason Reason, err error) {
	if h.ended != nil {
		return
	}
	now := time.Now()
	lost := &LostError{Name: h.l.name, Token: h.token, Reason: reason, At: now, Err: err}
	h.end(lost)
	h.release = h.l.cleanup()
	h.c.emit(h.ctx, Event{Kind: EventLost, Name: h.l.name, Token: h.token, At: now, Held: now.Sub(h.since), Err: lost})
	h.release.startAfter(h.c.graceFor(reason, h.l.ttl))
	h.queue.pass()
}

// graceFor returns how much time holders have to stop after a loss, before somebody else
// gets the lock. If the server has taken the lock away, there is none.
func (c *Client) graceFor(reason Reason, ttl time.Duration) time.Duration {
	if reason == ReasonRevoked {
		return 0
	}
	// The margin for a long TTL is long, but stopping takes no longer because of it.
	return max(c.cfg.margin, min(c.cfg.marginFor(ttl), time.Second))
}

// reenter handles a call of Lock whose ctx already carries the lock. It returns another
// handle on the lock if allowed is set. Otherwise it returns errDeadlock, since Lock would
// wait for ever. It returns nil, nil if ctx carries no lock called name that is still held.
//
// The handles are counted here and not at the server, so that every request can be repeated
// after a lost reply.
func (c *Client) reenter(ctx context.Context, name string, allowed bool) (*Lock, error) {
	h, _ := ctx.Value(heldKey{c, name}).(*holder)
	if h == nil {
		return nil, nil
	}
	c.mu.Lock()
	defer c.unlock()
	h.checkClock()
	switch {
	case h.ended != nil:
		return nil, nil
	case !allowed:
		return nil, errDeadlock{}
	}
	return h.newHandle(), nil
}

// errDeadlock matches ErrDeadlock and ErrHeld.
type errDeadlock struct{}

func (errDeadlock) Error() string   { return ErrDeadlock.Error() }
func (errDeadlock) Unwrap() []error { return []error{ErrDeadlock, ErrHeld} }
