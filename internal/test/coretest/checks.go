package coretest

import (
	"context"
	"errors"
	"strings"
	"time"

	"example.com/distlock"
)

// Is checks that err matches all of want; nil means no error.
func (e *Env) Is(err error, want ...error) {
	e.Helper()
	for _, w := range want {
		if err == nil && errors.Is(w, distlock.ErrHeld) {
			e.Error("two holders at once: no error, want ErrHeld")
		}
		if !errors.Is(err, w) {
			e.Errorf("error %v does not match %v", err, w)
		}
	}
}

// IsNot checks that err matches none of unwanted.
func (e *Env) IsNot(err error, unwanted ...error) {
	e.Helper()
	for _, w := range unwanted {
		if errors.Is(err, w) {
			e.Errorf("error %v matches %v", err, w)
		}
	}
}

// Held checks that lk is held and that its deadline is in the future.
func (e *Env) Held(lk *distlock.Lock) {
	e.Helper()
	if err := lk.Err(); err != nil {
		e.Fatalf("not held: %v", err)
	}
	if lk.Token() == 0 || lk.Context(bg).Err() != nil || !lk.ValidUntil().After(time.Now()) {
		e.Errorf("held with token %v, context %v, valid for %v", lk.Token(), lk.Context(bg).Err(), time.Until(lk.ValidUntil()))
	}
	select {
	case <-lk.Lost():
		e.Error("Lost is closed while held")
	default:
	}
}

// Lost checks that lk is lost within d and for the given reason.
func (e *Env) Lost(lk *distlock.Lock, d time.Duration, reason distlock.Reason) *distlock.LostError {
	e.Helper()
	select {
	case <-lk.Lost():
	case <-time.After(d + 1): // 1 ns more, since timers that are due at the same time fire in any order
		e.Fatalf("no loss within %v", d)
	}
	// Once Lost is closed, all methods must report the loss.
	var le *distlock.LostError
	if cause := context.Cause(lk.Context(bg)); !errors.As(cause, &le) {
		e.Fatalf("cause of a lost lock's context: %v", cause)
	}
	if le.Reason != reason || le.Name != lk.Name() || le.Token == 0 || !le.At.Equal(time.Now()) {
		e.Errorf("lost: %+v at %v, want reason %v", le, time.Now(), reason)
	}
	e.Is(lk.Err(), distlock.ErrLost, distlock.ErrNotHeld, le)
	if lk.Token() != le.Token || !lk.ValidUntil().IsZero() {
		e.Errorf("a lost lock has token %v, want %v; deadline %v, want none", lk.Token(), le.Token, lk.ValidUntil())
	}
	return le
}

// NeverLost checks that lk is not lost within d.
func (e *Env) NeverLost(lk *distlock.Lock, d time.Duration) {
	e.Helper()
	select {
	case <-lk.Lost():
		e.Fatalf("lost: %v", lk.Err())
	case <-time.After(d):
	}
}

// Free checks that the Store has no locks or waiters left. Sessions may remain.
func (e *Env) Free() {
	e.Helper()
	for _, left := range e.Store.Leftovers() {
		if !strings.HasPrefix(left, "session") {
			e.Errorf("left at the Store: %s", left)
		}
	}
}

// Took checks that the time since start is between from and to.
func (e *Env) Took(start time.Time, from, to time.Duration) {
	e.Helper()
	if d := time.Since(start); d < from || d > to {
		e.Errorf("took %v, want %v to %v", d, from, to)
	}
}

// MustNotRun is a function for DoAll that fails the test.
func (e *Env) MustNotRun(context.Context, []*distlock.Lock) error {
	e.Error("fn was called")
	return nil
}
