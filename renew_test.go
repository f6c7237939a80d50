package distlock_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/memserver"
)

func TestDeadlineIsCountedFromTheSendNotTheReply(t *testing.T) {
	const slow = 200 * time.Millisecond
	for _, op := range []memserver.Op{memserver.Acquire, memserver.Renew} {
		t.Run(string(op), func(t *testing.T) {
			where(t, ownTTL, func(e *env) {
				l := e.locker("a")
				first := time.Now()
				if op == memserver.Acquire {
					e.inject(memserver.Fault{Op: memserver.Acquire, Kind: memserver.SlowReply, Delay: slow})
				}
				lk, err := l.TryLock(bg, "n")
				e.is(err, nil)
				if op == memserver.Renew {
					f := e.inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.SlowReply, Delay: slow})
					<-f.Reached()
					first = time.Now()
				}
				time.Sleep(slow + time.Millisecond)
				if got, want := lk.ValidUntil(), first.Add(ttl-margin); !got.Equal(want) {
					e.Errorf("deadline %v after the send, want %v", got.Sub(first), want.Sub(first))
				}
			})
		})
	}
}

func TestDeadlineIsCountedFromTheSessionNotTheAcquire(t *testing.T) {
	where(t, shared, func(e *env) {
		e.o.RenewalsPerTTL = 0
		l := e.locker("a")
		start := time.Now()
		e.lock(l, "1")
		time.Sleep(800 * time.Millisecond) // before the first renewal
		lk := e.lock(l, "2")
		if got, want := lk.ValidUntil(), start.Add(ttl-margin); !got.Equal(want) {
			e.Errorf("deadline %v after the session's start, want %v", got.Sub(start), want.Sub(start))
		}
	})
}

func TestLossIsReportedOnTimeWhileRenewalHangs(t *testing.T) {
	for _, kind := range []memserver.Kind{memserver.HangRequest, memserver.HangReply} {
		each(t, func(e *env) {
			l, rival := e.locker("a"), e.locker("b")
			start := time.Now()
			lk := e.lock(l, "n")
			f := e.inject(memserver.Fault{Op: memserver.Renew, Locker: "a", Times: -1, Kind: kind})
			end := e.inject(memserver.Fault{Op: memserver.End, Locker: "a", Times: -1, Kind: memserver.HangRequest})
			e.lost(lk, ttl-margin, distlock.ReasonExpired)
			e.took(start, ttl-margin, ttl-margin)
			e.lock(rival, "n")
			f.Resume() // late replies do not undo the loss
			end.Resume()
			synctest.Wait()
			e.is(lk.Err(), distlock.ErrLost)
		})
	}
}

func TestLossIsReportedBeforeNextHolderGetsLock(t *testing.T) {
	each(t, func(e *env) {
		l, rival := e.locker("a"), e.locker("b")
		lk := e.lock(l, "n")
		waits := e.lockInBackground(bg, rival, "n")
		heal := e.s.Partition("a")
		defer heal()
		select {
		case <-lk.Lost():
		case r := <-waits:
			e.Fatalf("two holders at once: the next holder got the lock before the loss was reported: %v", r.err)
		}
		r := <-waits
		e.is(r.err, nil)
		e.is(lk.Err(), distlock.ErrLost)
	})
}

func TestLockMethodsCheckWallClockAfterSuspend(t *testing.T) {
	for what, read := range map[string]func(*distlock.Lock) bool{
		"Err":        func(lk *distlock.Lock) bool { return errors.Is(lk.Err(), distlock.ErrLost) },
		"ValidUntil": func(lk *distlock.Lock) bool { return lk.ValidUntil().IsZero() },
		"Renew":      func(lk *distlock.Lock) bool { return errors.Is(lk.Renew(bg), distlock.ErrLost) },
		"Unlock":     func(lk *distlock.Lock) bool { return errors.Is(lk.Unlock(), distlock.ErrLost) },
	} {
		t.Run(what, func(t *testing.T) {
			each(t, func(e *env) {
				l := e.locker("a")
				lk := e.lock(l, "n")
				l.SetWallSkew(ttl - margin - 1)
				e.held(lk)
				l.SetWallSkew(ttl - margin)
				if !read(lk) {
					e.Error("the wall clock is past the deadline, but the lock is not lost")
				}
				l.SetWallSkew(0)
				e.lost(lk, 1, distlock.ReasonExpired)
			})
		})
	}
}

// The two clocks are never read at exactly the same time, so they always differ a little.
// Such a difference must not make the Client check all held locks whenever a timer fires.
func TestSmallClockDifferenceIsNotASuspend(t *testing.T) {
	where(t, ownTTL, func(e *env) {
		l := e.locker("a")
		early := e.lock(l, "early", distlock.WithFixedLease(ttl))
		time.Sleep(300 * time.Microsecond)
		lk := e.lock(l, "n", distlock.WithFixedLease(ttl))
		l.SetWallSkew(500 * time.Microsecond)
		<-early.Lost()
		synctest.Wait()
		e.neverLost(lk, 299*time.Microsecond)
		e.lost(lk, time.Microsecond, distlock.ReasonExpired)
	})
}

func TestLossAfterSuspendIsReportedWithoutCalls(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		lk := e.lock(l, "n")
		e.inject(memserver.Fault{Op: memserver.Renew, Locker: "a", Times: -1, Kind: memserver.HangRequest})
		l.SetWallSkew(ttl)
		e.lost(lk, ttl/2, distlock.ReasonExpired) // when the next timer fires
	})
}

// The machine is suspended during a renewal, so the reply comes before the timer of the deadline.
func TestReplyAfterDeadlineRenewsNothing(t *testing.T) {
	where(t, ownTTL, func(e *env) {
		l := e.locker("a")
		lk := e.lock(l, "n")
		time.Sleep(ttl / 7)
		e.inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.SlowReply, Delay: time.Millisecond})
		time.AfterFunc(time.Microsecond, func() { l.SetWallSkew(ttl * 9 / 10) })
		if err := lk.Renew(bg); !errors.Is(err, distlock.ErrLost) {
			e.Errorf("Renew: %v, want ErrLost", err)
		}
	})
}

func TestWatchdogKeepsALockForManyTTLs(t *testing.T) {
	slow(t)
	each(t, func(e *env) {
		l := e.locker("a")
		locks := []*distlock.Lock{}
		for i := range 150 { // more than one batch
			locks = append(locks, e.lock(l, fmt.Sprint(i)))
		}
		token := locks[0].Token()
		for range 100 {
			time.Sleep(ttl / 10)
			for _, lk := range locks {
				e.held(lk)
			}
		}
		if locks[0].Token() != token {
			e.Error("the token changed")
		}
		// One request renews all locks of a session. Other locks need a few batches.
		batches := 1
		if !e.o.Sessions {
			batches = 3 + 2 // the locks were not all acquired at the same time
		}
		rounds := int(10*ttl/(ttl/3)) + 5
		if n := e.o.RenewalsPerTTL; n > 0 {
			rounds = 10*n*10/9 + 5
		}
		if n := e.s.Requests(memserver.Renew); n > rounds*batches {
			e.Errorf("%d renewals", n)
		}
	})
}

func TestManyLocksAreRenewedAFewBatchesAtATime(t *testing.T) {
	slow(t)
	where(t, ownTTL, func(e *env) {
		l := e.locker("a")
		var locks []*distlock.Lock
		for i := range 2500 {
			locks = append(locks, e.lock(l, fmt.Sprint(i)))
		}
		f := e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.SlowReply, Delay: ttl / 100})
		n := f.Hits()
		time.Sleep(ttl / 3)
		synctest.Wait()
		for range 100 {
			before := f.Hits()
			time.Sleep(ttl / 100)
			synctest.Wait()
			if now := f.Hits(); now-before > 8 {
				e.Fatalf("%d renewals at once", now-before)
			}
		}
		if f.Hits()-n < 2*25 {
			e.Errorf("only %d renewals", f.Hits()-n)
		}
		for _, lk := range locks {
			e.held(lk)
		}
	})
}

func TestWatchdogSurvivesTransientErrors(t *testing.T) {
	for _, kind := range []memserver.Kind{memserver.FailBefore, memserver.LoseReply, memserver.Late, memserver.HangRequest} {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			each(t, func(e *env) {
				l := e.locker("a")
				lk := e.lock(l, "n")
				for range 10 {
					f := e.inject(memserver.Fault{Op: memserver.Renew, Times: 1, Kind: kind, Delay: 100 * time.Millisecond})
					e.neverLost(lk, ttl)
					if f.Hits() != 1 {
						e.Error("no renewal was hit")
					}
				}
				e.held(lk)
			})
		})
	}
}

func TestWatchdogSurvivesPermanentErrors(t *testing.T) {
	each(t, func(e *env) {
		lk := e.lock(e.locker("a"), "n")
		e.inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.FailBefore, Err: &driver.PermanentError{Err: errors.New("NOPERM")}})
		e.neverLost(lk, 5*ttl)
	})
}

func TestWatchdogSurvivesAnOutageShorterThanTheTTL(t *testing.T) {
	each(t, func(e *env) {
		lk := e.lock(e.locker("a"), "n")
		for range 5 {
			f := e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore})
			<-f.Reached()
			time.Sleep(time.Until(lk.ValidUntil()) - ttl/50)
			f.Remove()
			e.neverLost(lk, ttl)
		}
	})
}

// A request that vanishes uses up its whole timeout. docs/deploying/choosing.md has the factor for such an outage.
func TestWatchdogSurvivesRequestsThatVanish(t *testing.T) {
	each(t, func(e *env) {
		lk := e.lock(e.locker("a"), "n")
		for range 20 { // since the pauses are random
			f := e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.HangRequest})
			<-f.Reached()
			time.Sleep(ttl * 10 / 17)
			f.Remove()
			e.neverLost(lk, ttl)
		}
	})
}

func TestLossNamesTheLastRenewalError(t *testing.T) {
	each(t, func(e *env) {
		boom := errors.New("boom")
		lk := e.lock(e.locker("a"), "n")
		e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore, Err: boom})
		e.is(e.lost(lk, ttl, distlock.ReasonExpired), boom)
	})
}

func TestRenewalDetectsLoss(t *testing.T) {
	each(t, func(e *env) {
		e.o.Quiet = true // only the renewal can detect the loss
		l, rival := e.locker("a"), e.locker("b")
		lk := e.lock(l, "n")
		e.s.Expire("n")
		theirs := e.lock(rival, "n")
		e.lost(lk, ttl/3+soon, distlock.ReasonRevoked)
		time.Sleep(3 * ttl)
		e.is(lk.Err(), distlock.ErrLost)
		e.held(theirs)
	})
}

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

func TestLostLockIsReleasedInBackground(t *testing.T) {
	where(t, func(o kind) bool { return !o.Quiet }, func(e *env) {
		l, rival := e.locker("a"), e.locker("b")
		lk := e.lock(l, "n", distlock.WithMaxHold(time.Second))
		f := e.inject(memserver.Fault{Op: memserver.Release, Times: 3, Kind: memserver.FailBefore})
		e.lost(lk, time.Second, distlock.ReasonMaxHold)
		start := time.Now()
		e.lock(rival, "n")
		e.took(start, 1, time.Second) // after some retries, but before the TTL has passed
		if f.Hits() != 3 {
			e.Errorf("%d tries failed", f.Hits())
		}
	})
}

func TestSameLockerLocksAgainAfterALoss(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		first := e.lock(l, "n")
		token := first.Token()
		e.s.Expire("n")
		e.lost(first, ttl, distlock.ReasonRevoked)
		again := e.lock(l, "n")
		if again.Token() <= token {
			e.Errorf("tokens out of order: %v after %v", again.Token(), token)
		}
		e.neverLost(again, 3*ttl)
		e.is(first.Unlock(), distlock.ErrLost) // does not release the new lock
		e.held(again)
	})
}

func TestLossAnnouncedByServer(t *testing.T) {
	where(t, func(o kind) bool { return !o.Quiet }, func(e *env) {
		l := e.locker("a")
		lk, other := e.lock(l, "n"), e.lock(l, "other")
		e.s.Expire("n")
		e.lost(lk, 0, distlock.ReasonRevoked)
		e.held(other)
		e.s.ExpireAll("a")
		e.lost(other, 0, distlock.ReasonRevoked)
	})
}

func TestLossAnnouncedBeforeGrantArrives(t *testing.T) {
	where(t, func(o kind) bool { return !o.Quiet }, func(e *env) {
		l := e.locker("a")
		for _, op := range []memserver.Op{memserver.Acquire, memserver.Enqueue} {
			e.inject(memserver.Fault{Op: op, Kind: memserver.SlowReply, Delay: ttl / 10})
		}
		time.AfterFunc(ttl/20, func() { e.s.Expire("n") })
		lk := e.lock(l, "n")
		if n := number(lk.Token()); n != 2 {
			e.Errorf("Lock returned the lost lock with number %d", n)
		}
		e.neverLost(lk, ttl)
	})
}

func TestHeldLocksCostNoGoroutine(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		e.lock(l, "first")
		synctest.Wait()
		before := runtime.NumGoroutine()
		for i := range 1000 {
			e.lock(l, fmt.Sprint(i))
		}
		time.Sleep(2*ttl + time.Millisecond)
		synctest.Wait()
		if after := runtime.NumGoroutine(); after > before+5 {
			e.Errorf("%d goroutines for 1000 locks", after-before)
		}
	})
}

// expiringSession opens a session and lets its renewals fail until less than a quarter of
// its TTL is left.
func expiringSession(e *env, l *distlock.Client) (renewals *memserver.Injected) {
	e.lock(l, "first")
	f := e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore})
	time.Sleep(ttl * 4 / 5)
	return f
}

func TestExpiringSessionIsRenewedBeforeLockReturns(t *testing.T) {
	where(t, shared, func(e *env) {
		e.o.RenewalsPerTTL = 0
		l := e.locker("a")
		f := expiringSession(e, l)
		f.Remove()
		start := time.Now()
		n := e.s.Requests(memserver.Renew)
		lk, err := l.TryLock(bg, "n")
		e.is(err, nil)
		if e.s.Requests(memserver.Renew) == n {
			e.Error("no renewal was sent")
		}
		if left := lk.ValidUntil().Sub(start); left < ttl*3/4 {
			e.Errorf("only %v left", left)
		}
	})
}

func TestFreshSessionIsNotRenewedForEachLock(t *testing.T) {
	where(t, shared, func(e *env) {
		e.o.RenewalsPerTTL = 0
		l := e.locker("a")
		e.lock(l, "first")
		time.Sleep(ttl / 4)
		n := e.s.Requests(memserver.Renew)
		e.lock(l, "n")
		if e.s.Requests(memserver.Renew) != n {
			e.Error("a renewal was sent")
		}
	})
}

func TestSessionsDeadlineNeverMovesBack(t *testing.T) {
	where(t, shared, func(e *env) {
		e.o.RenewalsPerTTL = 0
		l := e.locker("a")
		first := e.lock(l, "first")
		// The grant was requested before a renewal, and arrives after it.
		e.inject(memserver.Fault{Op: memserver.Acquire, Kind: memserver.SlowReply, Delay: ttl / 4})
		time.Sleep(ttl / 4)
		lk, err := l.TryLock(bg, "n")
		e.is(err, nil)
		for _, lk := range []*distlock.Lock{first, lk} {
			if left := time.Until(lk.ValidUntil()); left < ttl-ttl/4-margin {
				e.Errorf("%v left, although it was renewed less than %v ago", left, ttl/4)
			}
		}
	})
}

func TestLockWaitsUntilExpiringSessionIsRenewed(t *testing.T) {
	where(t, shared, func(e *env) {
		e.o.RenewalsPerTTL = 0
		l := e.locker("a")
		f := expiringSession(e, l)
		time.AfterFunc(ttl/20, f.Remove)
		start := time.Now()
		lk := e.lock(l, "n")
		if left := time.Until(lk.ValidUntil()); left < ttl/4 {
			e.Errorf("%v left", left)
		}
		e.took(start, ttl/20, ttl/2)
	})
}

func TestLockRetriesIfSessionEndsBeforeReply(t *testing.T) {
	where(t, shared, func(e *env) {
		l := e.locker("a")
		first := e.lock(l, "first")
		keep := e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore})
		time.Sleep(ttl * 3 / 4) // the session ends before the reply arrives
		f := e.inject(memserver.Fault{Op: memserver.Acquire, Kind: memserver.SlowReply, Delay: ttl * 3 / 10})
		q := e.inject(memserver.Fault{Op: memserver.Enqueue, Kind: memserver.SlowReply, Delay: ttl * 3 / 10})
		waits := e.lockInBackground(bg, l, "n")
		e.lost(first, ttl, distlock.ReasonExpired)
		keep.Remove()
		r := <-waits
		e.is(r.err, nil)
		if f.Hits()+q.Hits() != 1 {
			e.Error("no reply was late")
		}
		e.neverLost(r.lk, 3*ttl)
		e.unlock(r.lk)
		e.free()
	})
}

func TestExpiredSessionLosesAllLocksAndIsEnded(t *testing.T) {
	where(t, shared, func(e *env) {
		l := e.locker("a")
		var locks []*distlock.Lock
		start := time.Now()
		for i := range 5 {
			locks = append(locks, e.lock(l, fmt.Sprint(i)))
			time.Sleep(ttl / 100)
		}
		e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.LoseReply})
		end := e.inject(memserver.Fault{Op: memserver.End, Times: -1, Kind: memserver.HangRequest})
		for _, lk := range locks {
			e.lost(lk, ttl, distlock.ReasonExpired)
		}
		e.took(start, ttl-margin, ttl-margin)
		time.Sleep(margin)
		synctest.Wait()
		select {
		case <-end.Reached():
		default:
			e.Fatal("the session was not ended after the safety margin")
		}
		n := e.s.Requests(memserver.Renew)
		time.Sleep(3 * ttl)
		if e.s.Requests(memserver.Renew) != n {
			e.Error("the session was renewed after its end")
		}
	})
}

func TestEndedSessionIsNotRenewed(t *testing.T) {
	where(t, shared, func(e *env) {
		l := e.locker("a")
		lk := e.lock(l, "n")
		heal := e.s.Partition("a")
		e.lost(lk, ttl, distlock.ReasonExpired)
		n := e.s.Requests(memserver.Renew)
		heal()
		time.Sleep(2 * ttl)
		if e.s.Requests(memserver.Renew) != n {
			e.Error("the session was renewed after its end")
		}
		if left := e.s.Leftovers(); len(left) > 0 {
			e.Errorf("left at the Store: %q", left)
		}
		e.neverLost(e.lock(l, "n"), 2*ttl) // on a new session
	})
}

func TestIdleSessionIsEndedAfterTTL(t *testing.T) {
	where(t, shared, func(e *env) {
		l := e.locker("a")
		e.unlock(e.lock(l, "n"))
		time.Sleep(ttl - soon)
		if n := e.s.Requests(memserver.End); n != 0 || len(e.s.Leftovers()) != 1 {
			e.Fatalf("%d requests to end the session, %q left", n, e.s.Leftovers())
		}
		e.unlock(e.lock(l, "n")) // the idle time starts again
		time.Sleep(ttl - soon)
		if n := e.s.Requests(memserver.End); n != 0 {
			e.Error("the session was ended too early")
		}
		time.Sleep(2 * soon)
		if n := e.s.Requests(memserver.End); n != 1 || len(e.s.Leftovers()) != 0 {
			e.Errorf("%d requests to end the session, %q left", n, e.s.Leftovers())
		}
		e.unlock(e.lock(l, "n"))
	})
}

func TestUnusedSessionIsEndedAfterTTL(t *testing.T) {
	where(t, shared, func(e *env) {
		lk := e.lock(e.locker("holder"), "n")
		l := e.locker("a")
		_, err := l.TryLock(bg, "n")
		e.is(err, distlock.ErrHeld)
		sessions := len(e.s.Leftovers())
		time.Sleep(ttl + soon)
		if n := e.s.Requests(memserver.End); n != 1 || len(e.s.Leftovers()) != sessions-1 {
			e.Errorf("%d requests to end the session, %q left", n, e.s.Leftovers())
		}
		e.held(lk)
	})
}

func TestWaitersKeepTheirSession(t *testing.T) {
	where(t, shared, func(e *env) {
		lk := e.lock(e.locker("holder"), "n")
		waits := e.lockInBackground(bg, e.locker("a"), "n")
		time.Sleep(5 * ttl)
		if n := e.s.Requests(memserver.End); n != 0 {
			e.Errorf("%d requests to end the session, want 0", n)
		}
		e.unlock(lk)
		r := <-waits
		e.is(r.err, nil)
		e.held(r.lk)
	})
}

func TestLossOfOneLockKeepsOtherLocksOfSession(t *testing.T) {
	where(t, shared, func(e *env) {
		e.o.Quiet = true
		l := e.locker("a")
		lk, other := e.lock(l, "n"), e.lock(l, "other")
		e.s.Expire("n")
		e.lost(lk, ttl/3+soon, distlock.ReasonRevoked)
		e.neverLost(other, 2*ttl)
	})
}

func TestLostSessionIsReplaced(t *testing.T) {
	where(t, shared, func(e *env) {
		l := e.locker("a")
		lk, other := e.lock(l, "n"), e.lock(l, "other")
		e.s.ExpireAll("a")
		e.lost(lk, ttl/3+soon, distlock.ReasonRevoked)
		e.lost(other, 0, distlock.ReasonRevoked)
		again := e.lock(l, "n")
		e.neverLost(again, 3*ttl)
		e.unlock(again)
		e.free()
	})
}

// Sessions are renewed one by one, even if the driver can renew many locks at once.
func TestSessionsOfADriverThatRenewsBatches(t *testing.T) {
	bubble(t, kinds["shared"], func(e *env) {
		type both struct {
			driver.SessionDriver
			batchRenewer
		}
		l, err := distlock.New(both{e.driver("a").(driver.SessionDriver), nil}, distlock.WithTTL(ttl))
		e.is(err, nil)
		defer l.Close()
		one, other := e.lock(l, "n"), e.lock(l, "m", distlock.WithTTL(ttl+time.Millisecond))
		e.neverLost(one, 3*ttl)
		e.held(other)
	})
}

func TestTryLockReplacesEndedSessionAtOnce(t *testing.T) {
	where(t, shared, func(e *env) {
		l := e.locker("a")
		e.unlock(e.lock(l, "n"))
		e.s.ExpireAll("a")
		start := time.Now()
		lk, err := l.TryLock(bg, "n")
		e.is(err, nil)
		e.took(start, 0, 0)
		e.unlock(lk)
	})
}

// unreachable is a driver that cannot open a session, and whose error says why.
type unreachable struct{ driver.SessionDriver }

var errRefused = errors.New("dial tcp 10.0.0.1:2181: connection refused")

func (unreachable) OpenSession(ctx context.Context, _ time.Duration) (driver.Session, driver.Expiry, error) {
	<-ctx.Done()
	return nil, driver.Expiry{}, fmt.Errorf("%w: %w", ctx.Err(), errRefused)
}

func TestErrorSaysWhyThereIsNoSession(t *testing.T) {
	where(t, shared, func(e *env) {
		l, err := distlock.New(unreachable{e.driver("a").(driver.SessionDriver)}, distlock.WithTTL(ttl))
		e.is(err, nil)
		defer l.Close()
		for _, lock := range []func(context.Context, string, ...distlock.LockOption) (*distlock.Lock, error){l.TryLock, l.Lock} {
			ctx, cancel := context.WithTimeout(bg, ttl)
			_, err = lock(ctx, "n")
			cancel()
			e.is(err, context.DeadlineExceeded)
			if !strings.Contains(err.Error(), errRefused.Error()) {
				e.Errorf("%v does not say why", err)
			}
		}
	})
}

func TestWaiterSurvivesLossOfSession(t *testing.T) {
	where(t, shared, func(e *env) {
		lk := e.lock(e.locker("holder"), "n")
		waits := e.lockInBackground(bg, e.locker("a"), "n")
		for range 3 {
			e.s.ExpireAll("a")
			time.Sleep(ttl)
		}
		if len(waits) > 0 {
			e.Fatalf("ended: %v", (<-waits).err)
		}
		e.unlock(lk)
		r := <-waits
		e.is(r.err, nil)
		e.neverLost(r.lk, 2*ttl)
	})
}

func TestOneSessionForEachTTL(t *testing.T) {
	bubble(t, kinds["shared"], func(e *env) {
		l := e.locker("a")
		start := time.Now()
		short, long := e.lock(l, "short"), e.lock(l, "long", distlock.WithTTL(10*ttl))
		if until := long.ValidUntil().Sub(start); until < 9*ttl {
			e.Errorf("valid for %v", until)
		}
		heal := e.s.Partition("a")
		e.lost(short, ttl, distlock.ReasonExpired)
		e.held(long)
		e.lost(long, 10*ttl, distlock.ReasonExpired)
		heal()
	})
}

func TestTTLForOneCallIsUnsupportedOnSingleSession(t *testing.T) {
	bubble(t, kinds["single session"], func(e *env) {
		l := e.locker("a")
		_, err := l.Lock(bg, "n", distlock.WithTTL(2*ttl))
		e.is(err, distlock.ErrUnsupported)
		if n := e.s.Requests(); n != 0 {
			e.Errorf("%d requests, want 0", n)
		}
		e.unlock(e.lock(l, "n", distlock.WithTTL(ttl)))
		e.lock(l, "n", distlock.WithFixedLease(2*ttl)) // the Client ends the lease, not the server
	})
}

func TestSessionIsRenewedByOneRequestAtATime(t *testing.T) {
	where(t, shared, func(e *env) {
		l := e.locker("a")
		lk := e.lock(l, "n")
		f := e.inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.SlowReply, Delay: ttl / 8})
		n := e.s.Requests(memserver.Renew)
		ctx, cancel := context.WithTimeout(bg, ttl)
		defer cancel()
		for range 5 {
			go func() { _ = lk.Renew(ctx) }()
		}
		synctest.Wait()
		if got := e.s.Requests(memserver.Renew) - n; got != 1 || f.Hits() != 1 {
			e.Errorf("%d renewals at once", got)
		}
		time.Sleep(ttl / 6)
		if got := e.s.Requests(memserver.Renew) - n; got > 3 {
			e.Errorf("%d renewals for five concurrent calls of Renew, want at most 3", got)
		}
		e.held(lk)
	})
}

func TestSessionInUseIsNotEndedAsIdle(t *testing.T) {
	for _, kind := range []memserver.Kind{memserver.SlowRequest, memserver.SlowReply} {
		where(t, shared, func(e *env) {
			l := e.locker("a")
			e.unlock(e.lock(l, "n"))
			time.Sleep(ttl - 10*time.Millisecond) // the session is about to be ended as idle
			e.inject(memserver.Fault{Op: memserver.Acquire, Times: 1, Kind: kind, Delay: 50 * time.Millisecond})
			lk, err := l.TryLock(bg, "n")
			if err != nil {
				e.Fatal(err)
			}
			if n := e.s.Requests(memserver.End); n != 0 {
				e.Error("the session was ended during the request")
			}
			time.Sleep(2 * ttl)
			e.held(lk)
			e.unlock(lk)
		})
	}
}

func TestSessionTTLShorterThanMarginIsPermanentError(t *testing.T) {
	where(t, shared, func(e *env) {
		// ZooKeeper may grant a shorter TTL than it is asked for.
		e.o.Expiry = func(x *driver.Expiry) { x.TTL = ttl / 3 }
		l := e.locker("a", distlock.WithSafetyMargin(ttl/4))
		start := time.Now()
		_, err := l.Lock(bg, "n")
		e.took(start, 0, soon)
		if _, ok := errors.AsType[*driver.PermanentError](err); !ok || !strings.Contains(err.Error(), "margin") {
			e.Errorf("Lock: %v", err)
		}
		synctest.Wait()
		if e.s.Inspect("n").Held {
			e.Error("the lock was not released")
		}
	})
}

func TestLargestSafetyMarginWithOldProofs(t *testing.T) {
	where(t, shared, func(e *env) {
		e.o.RenewalsPerTTL = 6
		// As on ZooKeeper, a heartbeat only proves that an earlier one has extended the session.
		var sent []time.Time
		e.o.Expiry = func(x *driver.Expiry) {
			sent = append(sent, x.From)
			for len(sent) > 1 && x.From.Sub(sent[1]) >= ttl*5/16 {
				sent = sent[1:]
			}
			x.From = sent[0]
		}
		l := e.locker("a", distlock.WithSafetyMargin(ttl/3))
		lk := e.lock(l, "n")
		for start := time.Now(); time.Since(start) < 20*ttl; time.Sleep(ttl * 2 / 7) {
			before := time.Now()
			e.unlock(e.lock(l, "other"))
			e.took(before, 0, 0)
		}
		e.held(lk)
	})
}

// lateError is a driver whose next Acquire, once armed is set, calls first and then fails.
type lateError struct {
	driver.SessionDriver
	armed atomic.Bool
	first func()
}

type lateErrorLock struct {
	driver.Lock
	d *lateError
}

func (d *lateError) NewLock(r driver.Request) driver.Lock {
	return lateErrorLock{d.SessionDriver.NewLock(r), d}
}

func (l lateErrorLock) Acquire(ctx context.Context) (uint64, error) {
	if l.d.armed.CompareAndSwap(true, false) {
		l.d.first()
		return 0, errors.New("the session was ended")
	}
	return l.Lock.Acquire(ctx)
}

func TestTryLockRetriesIfSessionEndsDuringAttempt(t *testing.T) {
	where(t, shared, func(e *env) {
		d := &lateError{SessionDriver: e.driver("a").(driver.SessionDriver)}
		l, err := distlock.New(d, distlock.WithTTL(ttl))
		e.is(err, nil)
		defer l.Close()
		e.lock(l, "other")
		time.Sleep(ttl / 5)
		d.first = func() {
			e.s.ExpireAll("a")
			time.Sleep(ttl / 6) // until a renewal detects the loss
		}
		d.armed.Store(true)
		lk, err := l.TryLock(bg, "n") // the session is lost during this call
		if err != nil {
			e.Fatal(err)
		}
		e.unlock(lk)

		d.first = func() {}
		d.armed.Store(true)
		if _, err := l.TryLock(bg, "n"); err == nil { // this time the session is not lost
			e.Error("TryLock made a second attempt")
		}
	})
}

// The machine is suspended for longer than the fixed lease. The loss must be reported soon
// after, although the timer of the lease is due much later and no renewal wakes the Client.
func TestLossAfterSuspendOfFixedLease(t *testing.T) {
	where(t, ownTTL, func(e *env) {
		l := e.locker("a")
		lk := e.lock(l, "n", distlock.WithFixedLease(100*ttl))
		time.Sleep(ttl)
		l.SetWallSkew(200 * ttl)
		start := time.Now()
		<-lk.Lost()
		e.took(start, 0, ttl)
	})
}

func TestOneRenewalWithoutReplyLosesNoLock(t *testing.T) {
	each(t, func(e *env) {
		for range 20 { // the pauses are random
			l := e.locker("a", distlock.WithSafetyMargin(ttl/3))
			lk := e.lock(l, "n")
			e.inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.SlowRequest, Delay: ttl})
			e.neverLost(lk, 3*ttl)
			e.is(l.Close(), nil)
		}
	})
}

// A server of a cluster does not reply. The locks on the other servers must be renewed.
func TestRenewalsWithoutReplyDelayNoOthers(t *testing.T) {
	where(t, ownTTL, func(e *env) {
		l := e.locker("a", shortReleaseTimeout())
		for i := range 30 {
			name := fmt.Sprint("silent", i)
			e.lock(l, name, distlock.WithTTL(time.Minute))
			e.inject(memserver.Fault{Op: memserver.Renew, Lock: name, Times: -1, Kind: memserver.SlowRequest, Delay: time.Minute})
			time.Sleep(600 * time.Millisecond) // otherwise one request renews them all
		}
		e.neverLost(e.lock(l, "n"), time.Minute)
	})
}

func TestNearestDeadlineIsRenewedFirst(t *testing.T) {
	bubble(t, kinds["queue"], func(e *env) {
		l, err := distlock.New(struct{ driver.Driver }{e.driver("a")}) // with a request for each renewal
		e.is(err, nil)
		defer l.Close()
		for i := range 400 {
			e.lock(l, fmt.Sprint(i))
		}
		defer e.inject(memserver.Fault{Kind: memserver.SlowReply, Delay: 70 * time.Millisecond, Times: -1}).Remove()
		e.neverLost(e.lock(l, "leader", distlock.WithTTL(2*time.Second)), 15*time.Second)
	})
}
