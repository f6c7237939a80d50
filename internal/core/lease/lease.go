// Package lease decides how long the server is sure to keep a lock. It owns the deadlines, the renewals
// and the shared sessions. It calls the driver's OpenSession and its methods that renew or inspect, leaves
// the end of sessions to package cleanup, and reaches its users only through a Listener.
package lease

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/task"
)

// ErrTooLate means that the deadline of a lock or session had passed when the server's grant arrived.
var ErrTooLate = errors.New("distlock: the server's reply came after the end of the TTL")

// A Cause is why a lease was lost.
type Cause uint8

// The causes have the values of the matching distlock.Reason.
const (
	Expired Cause = iota + 1
	Revoked
	Closed
)

// A Loss says how a lease was lost.
type Loss struct {
	Cause   Cause
	Err     error // may be nil
	Refused bool  // Err is the result of a renewal, for which Renewed is not called

	Limit time.Duration // the length of the quarantine, if that has ended the lease before its TTL
}

// A RemainsError is a driver's reason to revoke a lock that may still keep rivals out. So the holder gets
// time to stop before the lock is released.
type RemainsError struct{ Err error }

func (e RemainsError) Error() string { return e.Err.Error() }
func (e RemainsError) Unwrap() error { return e.Err }

// A Listener depends on a lease. Its methods wait for no I/O. The lease's mutex is not held for them.
type Listener interface {
	Renewed(err error)
	// Lost runs on the clock's urgent Scheduler, where other holders wait for their turn. So it only signals
	// the loss, and passes all bookkeeping to the clock's Soon.
	Lost(*Loss)
}

// A Margin is the safety margin that the user has chosen, or 0.
type Margin time.Duration

// For returns the margin for a lease of ttl. A tenth covers a clock that chrony slews at its default limit, a twelfth.
// The 2 ms are for servers that round times to milliseconds.
func (m Margin) For(ttl time.Duration) time.Duration {
	return max(time.Duration(m), ttl/10+2*time.Millisecond)
}

// Among returns the margin for a lease of ttl in a Client with this many holders. They are told one after
// another, so it adds time for that: otherwise the last ones would be told when the server has let a rival in.
// BenchmarkLoss measures how much they need.
func (m Margin) Among(holders int, ttl time.Duration) time.Duration {
	const perThousand = 10 * time.Millisecond
	own := m.For(ttl)
	return own + max(0, min(time.Duration(holders/1000)*perThousand, ttl/10, ttl/3-own))
}

// Fits reports whether the margin leaves enough of a lease of ttl. The renewals need the rest: on
// ZooKeeper, half the lease may be over when they prove that the session lives.
func (m Margin) Fits(ttl time.Duration) bool { return m.For(ttl) <= ttl/3 }

// A Lease is what expires as a unit at the server: a single lock, or a session with all its locks.
type Lease struct {
	k        *Keeper
	listener Listener
	lock     driver.Lock // nil if the listener is a Session

	mu       sync.Mutex
	renewal  clock.Timer   // for renewAt
	deadline clock.Timer   // urgent; runs until the listener knows of the loss, or until Stop
	ttl      time.Duration // granted by the server
	kept     clock.Span    // until its end the lease does not expire at the server
	renewAt  time.Time     // zero if no renewal is planned
	waiters  []chan error  // receive the result of the next renewal
	lastErr  error         // of the last renewal
	loss     *Loss         // never reset

	confirmed *confirmation // nil unless ttl is longer than the quarantine

	manual, renewing, told bool
}

// Start starts to keep the lease of a single lock.
func (k *Keeper) Start(lock driver.Lock, e driver.Expiry, listener Listener) *Lease {
	l := &Lease{k: k, listener: listener, lock: lock}
	l.start(e)
	return l
}

func (l *Lease) start(e driver.Expiry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.extend(e)
	l.plan(l.k.renewalAt(e.From, l.ttl))
}

// extend records that the server keeps l until e.TTL after e.From.
func (l *Lease) extend(e driver.Expiry) {
	if e.From.After(l.kept.From) {
		kept := l.k.span(e.From, e.TTL)
		if e.TTL == l.ttl {
			kept = atLeast(kept, l.kept)
		}
		l.ttl, l.kept = e.TTL, kept
	}
	l.confirm(e.From)
}

// span returns the part of ttl that the margin leaves.
func (k *Keeper) span(from time.Time, ttl time.Duration) clock.Span {
	return clock.Span{From: from, Length: ttl - k.margin.Among(int(k.Holders.Load()), ttl)}
}

// atLeast lengthens s to the end of promised. More holders mean a larger margin, but do not take back time.
func atLeast(s, promised clock.Span) clock.Span {
	s.Length = max(s.Length, promised.End().Sub(s.From))
	return s
}

func (l *Lease) setDeadline() {
	l.k.clock.Urgent.Set(&l.deadline, l, time.Now().Add(l.k.clock.Remaining(l.valid())))
}

// plan sets the time of the next renewal. The zero Time means none.
func (l *Lease) plan(renewAt time.Time) {
	if l.manual || renewAt.IsZero() {
		l.renewAt = time.Time{}
		l.k.clock.Stop(&l.renewal)
		return
	}
	l.renewAt = renewAt
	l.k.clock.Set(&l.renewal, (*renewer)(l), renewAt)
}

// A renewer is a Lease as the clock.Sleeper of its renewals.
type renewer Lease

func (r *renewer) Wake() {
	l := (*Lease)(r)
	l.mu.Lock()
	due, deadline := l.check() == nil && clock.Passed(l.renewAt), l.valid().End()
	if due {
		l.plan(time.Time{})
	}
	l.mu.Unlock()
	if due {
		l.k.renewals.add("", l, deadline)
	}
}

// Check returns the loss of l, or nil. It reads the clock, since timers are late after a pause.
func (l *Lease) Check() *Loss {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.check()
}

func (l *Lease) check() *Loss {
	switch {
	case l.loss != nil:
	case l.k.clock.Remaining(l.valid()) <= 0:
		l.lose(l.expiry())
	case l.k.tasks.Closing():
		l.lose(&Loss{Cause: Closed})
	}
	return l.loss
}

// Lose ends l, unless it has ended before. Check reports that at once, and the listener soon.
func (l *Lease) Lose(cause Cause, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.loss == nil {
		l.lose(&Loss{Cause: cause, Err: err})
	}
}

// lose leaves the listener to Wake, so that callers of Check and Lose may hold their own mutexes.
func (l *Lease) lose(loss *Loss) {
	l.end(loss)
	l.k.clock.Urgent.Set(&l.deadline, l, time.Now())
}

// Stop ends the renewals for good. The listener is not told.
func (l *Lease) Stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.end(cmp.Or(l.loss, stopped))
	l.told = true
	l.k.clock.Urgent.Stop(&l.deadline)
	l.plan(time.Time{})
}

var stopped = &Loss{Cause: Closed}

func (l *Lease) end(loss *Loss) {
	for _, w := range l.waiters {
		w <- driver.ErrNotHeld
	}
	l.loss, l.waiters = loss, nil
}

// Wake implements clock.Sleeper, for the deadline.
func (l *Lease) Wake() {
	l.mu.Lock()
	loss := l.check()
	tell := loss != nil && !l.told
	l.told = loss != nil
	if l.told {
		l.k.clock.Urgent.Stop(&l.deadline)
	} else {
		l.setDeadline() // the wall clock may have moved it
	}
	l.mu.Unlock()
	if tell {
		l.listener.Lost(loss)
	}
}

// Valid returns the time in which nobody else can get the locks of l.
func (l *Lease) Valid() clock.Span {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.valid()
}

// End returns the time at which l ends unless it is renewed. For a fixed lease, it assumes that the reads go on
// confirming it.
func (l *Lease) End() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.manual {
		return l.kept.End()
	}
	return l.valid().End()
}

// TTL returns the TTL that the server has granted.
func (l *Lease) TTL() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ttl
}

// Fix ends the automatic renewals of l.
func (l *Lease) Fix() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.manual = true
	l.plan(time.Time{})
}

// Failure returns the error of the last renewal, or nil.
func (l *Lease) Failure() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Is(l.lastErr, driver.ErrNotHeld) { // that is a reply
		return nil
	}
	return l.lastErr
}

// CanHandOff reports whether l can take a new holder: its last renewal has succeeded, and it is not short.
func (l *Lease) CanHandOff() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastErr == nil && !l.short()
}

// short reports whether l lives, but has too little time left for a new holder. With a TTL of 30 s and the
// default safety margin, a renewal is valid for 27 s, so l is short in its last 27/2 - 30/4 = 6 s. With the
// largest margin, that is 20/2 - 30/4 = 2.5 s. While the server responds, more is left on every backend.
func (l *Lease) short() bool {
	valid := l.valid()
	return l.loss == nil && l.k.clock.Remaining(valid) < valid.Length/2-l.k.Limited(l.ttl)/4
}

// Refresh renews a session until it is not short, or is lost, or ctx ends. Acquiring a lock does not
// extend a session, which may have been renewed long ago. Refresh returns the last error of a renewal.
func (l *Lease) Refresh(ctx context.Context) (lastErr error) {
	short := func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.short()
	}
	for l.lock == nil && short() && ctx.Err() == nil { // ZooKeeper needs three renewals
		pause := l.k.interval(l.TTL())
		if err := l.Renew(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, driver.ErrNotHeld) {
			lastErr, pause = err, l.k.retryPause(l.TTL())
		}
		if short() {
			task.Sleep(ctx, pause)
		}
	}
	return lastErr
}

// Renew sends a renewal now or, if one is running, after that one. It returns the result, or the
// error of ctx.
func (l *Lease) Renew(ctx context.Context) error {
	result := make(chan error, 1)
	l.mu.Lock()
	if l.loss != nil {
		result <- driver.ErrNotHeld
	} else {
		l.waiters = append(l.waiters, result)
	}
	if !l.renewing && len(l.waiters) == 1 {
		l.renewNow()
	}
	l.mu.Unlock()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *Lease) renewNow() { l.k.tasks.Go(func() { l.k.renew([]*Lease{l}) }) }
