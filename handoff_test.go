package distlock_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/lib/memserver"
)

var handOff = distlock.WithHandOff(time.Hour)

// next unlocks lk while another call of l waits for it, and returns the lock of that call.
func (e *env) next(l distlock.Locker, lk *distlock.Lock, opts ...distlock.LockOption) *distlock.Lock {
	e.Helper()
	waiter := e.lockInBackground(bg, l, lk.Name(), opts...)
	e.unlock(lk)
	r := <-waiter
	e.is(r.err, nil)
	e.held(r.lk)
	if r.lk.Token() <= lk.Token() {
		e.Errorf("tokens out of order: %v after %v", r.lk.Token(), lk.Token())
	}
	return r.lk
}

func handedOff(lk *distlock.Lock) bool { return lk.Token()%32 != 0 }

func TestHandOff(t *testing.T) {
	each(t, func(e *env) {
		var ev events
		l := e.locker("a", handOff, distlock.WithObserver(ev.observe))
		first := e.lock(l, "x")
		work, before := first.Context(bg), e.s.Requests()
		lk := first
		for range 31 {
			lk = e.next(l, lk)
		}
		if n := e.s.Requests() - before; n != 0 {
			e.Errorf("31 hand-offs sent %d requests", n)
		}
		if acquired, released := len(ev.of(distlock.EventAcquired)), len(ev.of(distlock.EventReleased)); acquired != 32 || released != 31 {
			e.Errorf("%d EventAcquired and %d EventReleased, want 32 and 31", acquired, released)
		}

		// An earlier holder has no power over the lock.
		e.is(context.Cause(work), distlock.ErrReleased)
		e.is(first.Unlock(), distlock.ErrNotHeld)
		e.is(first.Renew(bg), distlock.ErrNotHeld)
		_, err := l.TryLock(context.WithoutCancel(work), "x", distlock.Reentrant())
		e.is(err, distlock.ErrHeld)
		e.neverLost(lk, 3*ttl)

		lk = e.next(l, lk)
		if e.s.Requests(memserver.Release) != 1 {
			e.Error("the lock did not go back to the server after 31 hand-offs")
		}
		e.unlock(e.next(l, lk))
		e.free()
	})
}

func TestHandOffIsOffByDefault(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		if l := e.locker("a"); handedOff(e.next(l, e.lock(l, "x"))) {
			e.Error("handed off")
		}
		_, err := distlock.New(e.driver("b"), distlock.WithHandOff(0))
		e.is(err, distlock.ErrInvalid)
	})
}

// The time counts from the server's grant, not from the last hand-off.
func TestHandOffTimeIsLimited(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		l := e.locker("a", distlock.WithHandOff(50*time.Millisecond))
		lk := e.lock(l, "x")
		for i, want := range []bool{true, true, false, true} {
			time.Sleep(20 * time.Millisecond)
			if lk = e.next(l, lk); handedOff(lk) != want {
				e.Errorf("Unlock %d: handed off = %v, want %v", i+1, !want, want)
			}
		}
	})
}

func TestHandOffNeedsEqualOptions(t *testing.T) {
	where(t, func(k kind) bool { return !k.OneTTL }, func(e *env) {
		l := e.locker("a", handOff)
		for name, opt := range map[string]distlock.LockOption{
			"TTL":         distlock.WithTTL(2 * ttl),
			"metadata":    distlock.WithMetadata("other"),
			"fixed lease": distlock.WithFixedLease(ttl),
		} {
			other := e.next(l, e.lock(l, name), opt)
			if handedOff(other) || handedOff(e.next(l, other)) {
				e.Errorf("handed off to or from a call with another %s", name)
			}
		}
	})
}

func TestLeadershipIsNotHandedOff(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		l := e.locker("a", handOff)
		lk := e.lock(l, "x")
		time.AfterFunc(soon, func() { e.unlock(lk) })
		e.is(distlock.Lead(bg, l, "x", func(_ context.Context, lk *distlock.Lock) error {
			if handedOff(lk) {
				e.Error("handed off")
			}
			return nil
		}), nil)
	})
}

func TestMaxHoldCountsForEachHolder(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		l := e.locker("a", handOff, distlock.WithMaxHold(time.Second))
		lk := e.lock(l, "x")
		time.Sleep(time.Second / 2)
		lk = e.next(l, lk)
		e.neverLost(lk, time.Second-soon)
		e.lost(lk, soon, distlock.ReasonMaxHold)
	})
}

func TestLossAfterHandOff(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a", handOff)
		first := e.lock(l, "x")
		second := e.next(l, first)
		third := e.lockInBackground(bg, l, "x")
		e.is(l.ForceUnlock(bg, "x", first.Token()), nil)
		e.lost(second, 0, distlock.ReasonRevoked)
		e.is(first.Err(), distlock.ErrReleased)
		e.is(second.Unlock(), distlock.ErrLost)
		lk := (<-third).lk
		if handedOff(lk) {
			e.Error("a lost lock was handed off")
		}

		lk = e.next(l, lk)
		e.is(l.Close(), nil)
		e.is(lk.Err(), distlock.ErrLost)
		e.free()
	})
}

// The next holder must not get a lock that is about to be lost.
func TestNoHandOffOfEndangeredLock(t *testing.T) {
	for name, endanger := range map[string]func(*env, *distlock.Client){
		"a renewal has failed": func(e *env, _ *distlock.Client) {
			e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore})
			time.Sleep(ttl / 3)
			synctest.Wait()
		},
		"the machine was suspended": func(_ *env, l *distlock.Client) { l.SetWallSkew(ttl * 9 / 10) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, kind{}, func(e *env) {
				l := e.locker("a", handOff)
				lk := e.lock(l, "x")
				endanger(e, l)
				waiter := e.lockInBackground(bg, l, "x")
				e.unlock(lk)
				if handedOff((<-waiter).lk) {
					e.Error("handed off")
				}
			})
		})
	}
}

// Something happens after the hand-off, but before the waiter's goroutine runs again. An
// observer holds that goroutine up.
func TestHandOffIsInterrupted(t *testing.T) {
	for _, want := range []error{context.Canceled, distlock.ErrClosed, distlock.ErrHeld} {
		each(t, func(e *env) {
			resume := make(chan struct{})
			l := e.locker("a", handOff, distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
				if ev.Kind == distlock.EventWaiting {
					<-resume
				}
			}))
			lk := e.lock(l, "x")
			ctx, cancel := context.WithTimeout(bg, 5*ttl)
			defer cancel()
			waiter := e.lockInBackground(ctx, l, "x")
			e.unlock(lk)
			var rival *distlock.Lock
			switch {
			case errors.Is(want, context.Canceled):
				cancel()
			case errors.Is(want, distlock.ErrClosed):
				go l.Close()
			default:
				heal := e.s.Partition("a")
				rival = e.lock(e.locker("b"), "x")
				heal()
			}
			synctest.Wait()
			close(resume)
			e.is((<-waiter).err, want)
			_ = rival.Unlock()
			time.Sleep(soon)
			e.free()
		})
	}
}
