package distlock_test

import (
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/lib/memserver"
)

// renewalsIn returns the number of renewals that the Store receives in the next d.
func (e *env) renewalsIn(d time.Duration) int {
	before := e.s.Requests(memserver.Renew)
	time.Sleep(d)
	return e.s.Requests(memserver.Renew) - before
}

func TestRenewalsEndWithFirstRefusal(t *testing.T) {
	where(t, func(k kind) bool { return k.Quiet && !k.Sessions }, func(e *env) {
		e.lock(e.locker("a"), "n")
		e.s.Expire("n")
		if n := e.renewalsIn(3 * ttl); n != 1 {
			e.Errorf("%d renewals of a lock that is gone, want 1", n)
		}
	})
}

func TestLockAfterLossIsRenewedAsOftenAsBefore(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		first := e.lock(l, "n")
		want := e.renewalsIn(10 * ttl)
		e.s.Expire("n")
		e.lost(first, ttl, distlock.ReasonRevoked)
		again := e.lock(l, "n")
		if got := e.renewalsIn(10 * ttl); got > want+want/10 {
			e.Errorf("%d renewals, but %d before the loss", got, want)
		}
		e.held(again)
	})
}

func TestCanceledLocksLeaveNoRenewal(t *testing.T) {
	each(t, func(e *env) {
		const roundTrip = 4 * time.Millisecond
		l := e.locker("a")
		for _, op := range []memserver.Op{memserver.Acquire, memserver.Enqueue} {
			e.inject(memserver.Fault{Op: op, Times: -1, Kind: memserver.SlowReply, Delay: roundTrip})
		}
		const rounds = 100
		granted := 0
		for range rounds {
			ctx, cancel := context.WithCancel(bg)
			time.AfterFunc(rand.N(9*time.Millisecond).Truncate(time.Millisecond), cancel)
			if lk, err := l.Lock(ctx, "n"); err == nil {
				granted++
				e.unlock(lk)
			}
		}
		if granted == 0 || granted == rounds {
			e.Fatalf("%d of %d calls got the lock, want some", granted, rounds)
		}
		time.Sleep(soon)
		e.free()
		time.Sleep(2 * ttl) // idle sessions and subscriptions end
		if n, records := e.renewalsIn(2*ttl), l.Records()+e.s.Subscribed(); n != 0 || records != 0 {
			e.Errorf("%d renewals and %d records without a lock", n, records)
		}
	})
}

func TestDeadlineIsCountedFromTheWinningAttempt(t *testing.T) {
	where(t, func(k kind) bool { return k.Polling && !k.Sessions }, func(e *env) {
		holder := e.lock(e.locker("holder"), "n")
		waits := e.lockInBackground(bg, e.locker("a"), "n")
		time.Sleep(ttl * 6 / 5)
		before := e.s.Requests(memserver.Renew)
		e.unlock(holder)
		r := <-waits
		e.is(r.err, nil)
		if left := time.Until(r.lk.ValidUntil()); left != ttl-margin {
			e.Errorf("valid for %v, want %v", left, ttl-margin)
		}
		time.Sleep(ttl / 4)
		if n := e.s.Requests(memserver.Renew) - before; n != 0 {
			e.Errorf("%d renewals right after the grant", n)
		}
	})
}

// The server says yes to each renewal, but the replies take longer than the TTL.
func TestRenewFailsIfItsReplyIsLate(t *testing.T) {
	each(t, func(e *env) {
		lk := e.lock(e.locker("a"), "n")
		deadline := lk.ValidUntil()
		e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.HangReply, Delay: ttl * 6 / 5})
		if err := lk.Renew(bg); err == nil {
			e.Error("Renew has succeeded")
		}
		if until := lk.ValidUntil(); until.After(deadline) {
			e.Errorf("the deadline has moved by %v", until.Sub(deadline))
		}
		time.Sleep(time.Until(deadline))
		synctest.Wait()
		select {
		case <-lk.Lost():
		default:
			e.Error("the lock is not lost at its deadline")
		}
		time.Sleep(2 * ttl)
		e.is(lk.Err(), distlock.ErrLost)
	})
}
