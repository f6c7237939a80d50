package lease_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/test/coretest"
	"example.com/distlock/internal/test/tier"
)

func TestDeadlineIsCountedFromTheSendNotTheReply(t *testing.T) {
	const slow = 200 * time.Millisecond
	for _, op := range []memserver.Op{memserver.Acquire, memserver.Renew} {
		t.Run(string(op), func(t *testing.T) {
			coretest.Where(t, coretest.OwnTTL, func(e *env) {
				l := e.Locker("a")
				first := time.Now()
				if op == memserver.Acquire {
					e.Inject(memserver.Fault{Op: memserver.Acquire, Kind: memserver.SlowReply, Delay: slow})
				}
				lk, err := l.TryLock(bg, "n")
				e.Is(err, nil)
				if op == memserver.Renew {
					f := e.Inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.SlowReply, Delay: slow})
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
	coretest.Where(t, coretest.Shared, func(e *env) {
		e.Kind.RenewalsPerTTL = 0
		l := e.Locker("a")
		start := time.Now()
		e.Lock(l, "1")
		time.Sleep(800 * time.Millisecond) // before the first renewal
		lk := e.Lock(l, "2")
		if got, want := lk.ValidUntil(), start.Add(ttl-margin); !got.Equal(want) {
			e.Errorf("deadline %v after the session's start, want %v", got.Sub(start), want.Sub(start))
		}
	})
}

func TestLossIsReportedOnTimeWhileRenewalHangs(t *testing.T) {
	for _, kind := range []memserver.Kind{memserver.HangRequest, memserver.HangReply} {
		coretest.Each(t, func(e *env) {
			l, rival := e.Locker("a"), e.Locker("b")
			start := time.Now()
			lk := e.Lock(l, "n")
			f := e.Inject(memserver.Fault{Op: memserver.Renew, Locker: "a", Times: -1, Kind: kind})
			end := e.Inject(memserver.Fault{Op: memserver.End, Locker: "a", Times: -1, Kind: memserver.HangRequest})
			e.Lost(lk, ttl-margin, distlock.ReasonExpired)
			e.Took(start, ttl-margin, ttl-margin)
			e.Lock(rival, "n")
			f.Resume() // late replies do not undo the loss
			end.Resume()
			synctest.Wait()
			e.Is(lk.Err(), distlock.ErrLost)
		})
	}
}

func TestLossIsReportedBeforeNextHolderGetsLock(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l, rival := e.Locker("a"), e.Locker("b")
		lk := e.Lock(l, "n")
		waits := e.LockInBackground(bg, rival, "n")
		heal := e.Store.Partition("a")
		defer heal()
		select {
		case <-lk.Lost():
		case r := <-waits:
			e.Fatalf("two holders at once: the next holder got the lock before the loss was reported: %v", r.Err)
		}
		r := <-waits
		e.Is(r.Err, nil)
		e.Is(lk.Err(), distlock.ErrLost)
	})
}

func TestWatchdogKeepsALockForManyTTLs(t *testing.T) {
	tier.Slow(t)
	coretest.Each(t, func(e *env) {
		l := e.Locker("a")
		locks := []*distlock.Lock{}
		for i := range 150 { // more than one batch
			locks = append(locks, e.Lock(l, fmt.Sprint(i)))
		}
		token := locks[0].Token()
		for range 100 {
			time.Sleep(ttl / 10)
			for _, lk := range locks {
				e.Held(lk)
			}
		}
		if locks[0].Token() != token {
			e.Error("the token changed")
		}
		// One request renews all locks of a session. Other locks need a few batches.
		batches := 1
		if !e.Kind.Sessions {
			batches = 3 + 2 // the locks were not all acquired at the same time
		}
		rounds := int(10*ttl/(ttl/3)) + 5
		if n := e.Kind.RenewalsPerTTL; n > 0 {
			rounds = 10*n*10/9 + 5
		}
		if n := e.Store.Requests(memserver.Renew); n > rounds*batches {
			e.Errorf("%d renewals", n)
		}
	})
}

func TestManyLocksAreRenewedAFewBatchesAtATime(t *testing.T) {
	tier.Slow(t)
	coretest.Where(t, coretest.OwnTTL, func(e *env) {
		l := e.Locker("a")
		var locks []*distlock.Lock
		for i := range 2500 {
			locks = append(locks, e.Lock(l, fmt.Sprint(i)))
		}
		f := e.Inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.SlowReply, Delay: ttl / 100})
		n := f.Hits()
		synctest.Sleep(ttl / 3)
		for range 100 {
			before := f.Hits()
			synctest.Sleep(ttl / 100)
			if now := f.Hits(); now-before > 8 {
				e.Fatalf("%d renewals at once", now-before)
			}
		}
		if f.Hits()-n < 2*25 {
			e.Errorf("only %d renewals", f.Hits()-n)
		}
		for _, lk := range locks {
			e.Held(lk)
		}
	})
}

func TestWatchdogSurvivesTransientErrors(t *testing.T) {
	for _, kind := range []memserver.Kind{memserver.FailBefore, memserver.LoseReply, memserver.Late, memserver.HangRequest} {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			coretest.Each(t, func(e *env) {
				l := e.Locker("a")
				lk := e.Lock(l, "n")
				for range 10 {
					f := e.Inject(memserver.Fault{Op: memserver.Renew, Times: 1, Kind: kind, Delay: 100 * time.Millisecond})
					e.NeverLost(lk, ttl)
					if f.Hits() != 1 {
						e.Error("no renewal was hit")
					}
				}
				e.Held(lk)
			})
		})
	}
}

func TestWatchdogSurvivesPermanentErrors(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		e.Inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.FailBefore, Err: &driver.PermanentError{Err: errors.New("NOPERM")}})
		e.NeverLost(lk, 5*ttl)
	})
}

func TestWatchdogSurvivesAnOutageShorterThanTheTTL(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		for range 5 {
			f := e.Inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore})
			<-f.Reached()
			time.Sleep(time.Until(lk.ValidUntil()) - ttl/50)
			f.Remove()
			e.NeverLost(lk, ttl)
		}
	})
}

// A request that vanishes uses up its whole timeout. docs/deploying/choosing.md has the factor for such an outage.
func TestWatchdogSurvivesRequestsThatVanish(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		for range 20 { // since the pauses are random
			f := e.Inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.HangRequest})
			<-f.Reached()
			time.Sleep(ttl * 10 / 19)
			f.Remove()
			e.NeverLost(lk, ttl)
		}
	})
}

func TestLossNamesTheLastRenewalError(t *testing.T) {
	coretest.Each(t, func(e *env) {
		boom := errors.New("boom")
		lk := e.Lock(e.Locker("a"), "n")
		e.Inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore, Err: boom})
		e.Is(e.Lost(lk, ttl, distlock.ReasonExpired), boom)
	})
}

func TestRenewalDetectsLoss(t *testing.T) {
	coretest.Each(t, func(e *env) {
		e.Kind.Quiet = true // only the renewal can detect the loss
		l, rival := e.Locker("a"), e.Locker("b")
		lk := e.Lock(l, "n")
		e.Store.Expire("n")
		theirs := e.Lock(rival, "n")
		e.Lost(lk, ttl/3+soon, distlock.ReasonRevoked)
		time.Sleep(3 * ttl)
		e.Is(lk.Err(), distlock.ErrLost)
		e.Held(theirs)
	})
}

func TestRenewalsEndWithFirstRefusal(t *testing.T) {
	coretest.Where(t, func(k kind) bool { return k.Quiet && !k.Sessions }, func(e *env) {
		e.Lock(e.Locker("a"), "n")
		e.Store.Expire("n")
		if n := e.RenewalsIn(3 * ttl); n != 1 {
			e.Errorf("%d renewals of a lock that is gone, want 1", n)
		}
	})
}

func TestLockAfterLossIsRenewedAsOftenAsBefore(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a")
		first := e.Lock(l, "n")
		want := e.RenewalsIn(10 * ttl)
		e.Store.Expire("n")
		e.Lost(first, ttl, distlock.ReasonRevoked)
		again := e.Lock(l, "n")
		if got := e.RenewalsIn(10 * ttl); got > want+want/10 {
			e.Errorf("%d renewals, but %d before the loss", got, want)
		}
		e.Held(again)
	})
}

func TestDeadlineIsCountedFromTheWinningAttempt(t *testing.T) {
	coretest.Where(t, func(k kind) bool { return k.Polling && !k.Sessions }, func(e *env) {
		holder := e.Lock(e.Locker("holder"), "n")
		waits := e.LockInBackground(bg, e.Locker("a"), "n")
		time.Sleep(ttl * 6 / 5)
		before := e.Store.Requests(memserver.Renew)
		e.Unlock(holder)
		r := <-waits
		e.Is(r.Err, nil)
		if left := time.Until(r.Lock.ValidUntil()); left != ttl-margin {
			e.Errorf("valid for %v, want %v", left, ttl-margin)
		}
		time.Sleep(ttl / 4)
		if n := e.Store.Requests(memserver.Renew) - before; n != 0 {
			e.Errorf("%d renewals right after the grant", n)
		}
	})
}

// The server says yes to each renewal, but the replies take longer than the TTL.
func TestRenewFailsIfItsReplyIsLate(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		deadline := lk.ValidUntil()
		e.Inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.HangReply, Delay: ttl * 6 / 5})
		if err := lk.Renew(bg); err == nil {
			e.Error("Renew has succeeded")
		}
		if until := lk.ValidUntil(); until.After(deadline) {
			e.Errorf("the deadline has moved by %v", until.Sub(deadline))
		}
		synctest.Sleep(time.Until(deadline))
		select {
		case <-lk.Lost():
		default:
			e.Error("the lock is not lost at its deadline")
		}
		time.Sleep(2 * ttl)
		e.Is(lk.Err(), distlock.ErrLost)
	})
}

func TestLostLockIsReleasedInBackground(t *testing.T) {
	coretest.Where(t, func(o kind) bool { return !o.Quiet }, func(e *env) {
		l, rival := e.Locker("a"), e.Locker("b")
		lk := e.Lock(l, "n", distlock.WithMaxHold(time.Second))
		f := e.Inject(memserver.Fault{Op: memserver.Release, Times: 3, Kind: memserver.FailBefore})
		e.Lost(lk, time.Second, distlock.ReasonMaxHold)
		start := time.Now()
		e.Lock(rival, "n")
		e.Took(start, 1, time.Second) // after some retries, but before the TTL has passed
		if f.Hits() != 3 {
			e.Errorf("%d tries failed", f.Hits())
		}
	})
}

func TestSameLockerLocksAgainAfterALoss(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a")
		first := e.Lock(l, "n")
		token := first.Token()
		e.Store.Expire("n")
		e.Lost(first, ttl, distlock.ReasonRevoked)
		again := e.Lock(l, "n")
		if again.Token() <= token {
			e.Errorf("tokens out of order: %v after %v", again.Token(), token)
		}
		e.NeverLost(again, 3*ttl)
		e.Is(first.Unlock(), distlock.ErrLost) // does not release the new lock
		e.Held(again)
	})
}

func TestLossAnnouncedByServer(t *testing.T) {
	coretest.Where(t, func(o kind) bool { return !o.Quiet }, func(e *env) {
		l := e.Locker("a")
		lk, other := e.Lock(l, "n"), e.Lock(l, "other")
		e.Store.Expire("n")
		e.Lost(lk, 0, distlock.ReasonRevoked)
		e.Held(other)
		e.Store.ExpireAll("a")
		e.Lost(other, 0, distlock.ReasonRevoked)
	})
}

func TestLossAnnouncedBeforeGrantArrives(t *testing.T) {
	coretest.Where(t, func(o kind) bool { return !o.Quiet }, func(e *env) {
		l := e.Locker("a")
		for _, op := range []memserver.Op{memserver.Acquire, memserver.Enqueue} {
			e.Inject(memserver.Fault{Op: op, Kind: memserver.SlowReply, Delay: ttl / 10})
		}
		time.AfterFunc(ttl/20, func() { e.Store.Expire("n") })
		lk := e.Lock(l, "n")
		if n := coretest.Number(lk.Token()); n != 2 {
			e.Errorf("Lock returned the lost lock with number %d", n)
		}
		e.NeverLost(lk, ttl)
	})
}

func TestHeldLocksCostNoGoroutine(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a")
		e.Lock(l, "first")
		synctest.Wait()
		before := runtime.NumGoroutine()
		for i := range 1000 {
			e.Lock(l, fmt.Sprint(i))
		}
		synctest.Sleep(2*ttl + time.Millisecond)
		if after := runtime.NumGoroutine(); after > before+5 {
			e.Errorf("%d goroutines for 1000 locks", after-before)
		}
	})
}

// expiringSession opens a session and lets its renewals fail until less than a quarter of
// its TTL is left.
func expiringSession(e *env, l *distlock.Client) (renewals *memserver.Injected) {
	e.Lock(l, "first")
	f := e.Inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore})
	time.Sleep(ttl * 4 / 5)
	return f
}

func TestExpiringSessionIsRenewedBeforeLockReturns(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		e.Kind.RenewalsPerTTL = 0
		l := e.Locker("a")
		f := expiringSession(e, l)
		f.Remove()
		start := time.Now()
		n := e.Store.Requests(memserver.Renew)
		lk, err := l.TryLock(bg, "n")
		e.Is(err, nil)
		if e.Store.Requests(memserver.Renew) == n {
			e.Error("no renewal was sent")
		}
		if left := lk.ValidUntil().Sub(start); left < ttl*3/4 {
			e.Errorf("only %v left", left)
		}
	})
}

func TestFreshSessionIsNotRenewedForEachLock(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		e.Kind.RenewalsPerTTL = 0
		l := e.Locker("a")
		e.Lock(l, "first")
		time.Sleep(ttl / 4)
		n := e.Store.Requests(memserver.Renew)
		e.Lock(l, "n")
		if e.Store.Requests(memserver.Renew) != n {
			e.Error("a renewal was sent")
		}
	})
}

func TestSessionsDeadlineNeverMovesBack(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		e.Kind.RenewalsPerTTL = 0
		l := e.Locker("a")
		first := e.Lock(l, "first")
		// The grant was requested before a renewal, and arrives after it.
		e.Inject(memserver.Fault{Op: memserver.Acquire, Kind: memserver.SlowReply, Delay: ttl / 4})
		time.Sleep(ttl / 4)
		lk, err := l.TryLock(bg, "n")
		e.Is(err, nil)
		for _, lk := range []*distlock.Lock{first, lk} {
			if left := time.Until(lk.ValidUntil()); left < ttl-ttl/4-margin {
				e.Errorf("%v left, although it was renewed less than %v ago", left, ttl/4)
			}
		}
	})
}

func TestLockWaitsUntilExpiringSessionIsRenewed(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		e.Kind.RenewalsPerTTL = 0
		l := e.Locker("a")
		f := expiringSession(e, l)
		time.AfterFunc(ttl/20, f.Remove)
		start := time.Now()
		lk := e.Lock(l, "n")
		if left := time.Until(lk.ValidUntil()); left < ttl/4 {
			e.Errorf("%v left", left)
		}
		e.Took(start, ttl/20, ttl/2)
	})
}

func TestLockRetriesIfSessionEndsBeforeReply(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a")
		first := e.Lock(l, "first")
		keep := e.Inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore})
		time.Sleep(ttl * 3 / 4) // the session ends before the reply arrives
		f := e.Inject(memserver.Fault{Op: memserver.Acquire, Kind: memserver.SlowReply, Delay: ttl * 3 / 10})
		q := e.Inject(memserver.Fault{Op: memserver.Enqueue, Kind: memserver.SlowReply, Delay: ttl * 3 / 10})
		waits := e.LockInBackground(bg, l, "n")
		e.Lost(first, ttl, distlock.ReasonExpired)
		keep.Remove()
		r := <-waits
		e.Is(r.Err, nil)
		if f.Hits()+q.Hits() != 1 {
			e.Error("no reply was late")
		}
		e.NeverLost(r.Lock, 3*ttl)
		e.Unlock(r.Lock)
		e.Free()
	})
}

func TestExpiredSessionLosesAllLocksAndIsEnded(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a")
		var locks []*distlock.Lock
		start := time.Now()
		for i := range 5 {
			locks = append(locks, e.Lock(l, fmt.Sprint(i)))
			time.Sleep(ttl / 100)
		}
		e.Inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.LoseReply})
		end := e.Inject(memserver.Fault{Op: memserver.End, Times: -1, Kind: memserver.HangRequest})
		for _, lk := range locks {
			e.Lost(lk, ttl, distlock.ReasonExpired)
		}
		e.Took(start, ttl-margin, ttl-margin)
		synctest.Sleep(margin)
		select {
		case <-end.Reached():
		default:
			e.Fatal("the session was not ended after the safety margin")
		}
		n := e.Store.Requests(memserver.Renew)
		time.Sleep(3 * ttl)
		if e.Store.Requests(memserver.Renew) != n {
			e.Error("the session was renewed after its end")
		}
	})
}

func TestEndedSessionIsNotRenewed(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a")
		lk := e.Lock(l, "n")
		heal := e.Store.Partition("a")
		e.Lost(lk, ttl, distlock.ReasonExpired)
		n := e.Store.Requests(memserver.Renew)
		heal()
		time.Sleep(2 * ttl)
		if e.Store.Requests(memserver.Renew) != n {
			e.Error("the session was renewed after its end")
		}
		if left := e.Store.Leftovers(); len(left) > 0 {
			e.Errorf("left at the Store: %q", left)
		}
		e.NeverLost(e.Lock(l, "n"), 2*ttl) // on a new session
	})
}

func TestIdleSessionIsEndedAfterTTL(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a")
		e.Unlock(e.Lock(l, "n"))
		time.Sleep(ttl - soon)
		if n := e.Store.Requests(memserver.End); n != 0 || len(e.Store.Leftovers()) != 1 {
			e.Fatalf("%d requests to end the session, %q left", n, e.Store.Leftovers())
		}
		e.Unlock(e.Lock(l, "n")) // the idle time starts again
		time.Sleep(ttl - soon)
		if n := e.Store.Requests(memserver.End); n != 0 {
			e.Error("the session was ended too early")
		}
		time.Sleep(2 * soon)
		if n := e.Store.Requests(memserver.End); n != 1 || len(e.Store.Leftovers()) != 0 {
			e.Errorf("%d requests to end the session, %q left", n, e.Store.Leftovers())
		}
		e.Unlock(e.Lock(l, "n"))
	})
}

func TestUnusedSessionIsEndedAfterTTL(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		lk := e.Lock(e.Locker("holder"), "n")
		l := e.Locker("a")
		_, err := l.TryLock(bg, "n")
		e.Is(err, distlock.ErrHeld)
		sessions := len(e.Store.Leftovers())
		time.Sleep(ttl + soon)
		if n := e.Store.Requests(memserver.End); n != 1 || len(e.Store.Leftovers()) != sessions-1 {
			e.Errorf("%d requests to end the session, %q left", n, e.Store.Leftovers())
		}
		e.Held(lk)
	})
}

func TestWaitersKeepTheirSession(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		lk := e.Lock(e.Locker("holder"), "n")
		waits := e.LockInBackground(bg, e.Locker("a"), "n")
		time.Sleep(5 * ttl)
		if n := e.Store.Requests(memserver.End); n != 0 {
			e.Errorf("%d requests to end the session, want 0", n)
		}
		e.Unlock(lk)
		r := <-waits
		e.Is(r.Err, nil)
		e.Held(r.Lock)
	})
}

func TestLossOfOneLockKeepsOtherLocksOfSession(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		e.Kind.Quiet = true
		l := e.Locker("a")
		lk, other := e.Lock(l, "n"), e.Lock(l, "other")
		e.Store.Expire("n")
		e.Lost(lk, ttl/3+soon, distlock.ReasonRevoked)
		e.NeverLost(other, 2*ttl)
	})
}

func TestLostSessionIsReplaced(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a")
		lk, other := e.Lock(l, "n"), e.Lock(l, "other")
		e.Store.ExpireAll("a")
		e.Lost(lk, ttl/3+soon, distlock.ReasonRevoked)
		e.Lost(other, 0, distlock.ReasonRevoked)
		again := e.Lock(l, "n")
		e.NeverLost(again, 3*ttl)
		e.Unlock(again)
		e.Free()
	})
}

// Sessions are renewed one by one, even if the driver can renew many locks at once.
func TestSessionsOfADriverThatRenewsBatches(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["shared"], func(e *env) {
		type both struct {
			driver.SessionDriver
			coretest.BatchRenewer
		}
		l, err := distlock.New(both{e.Driver("a").(driver.SessionDriver), nil}, distlock.WithTTL(ttl))
		e.Is(err, nil)
		defer l.Close()
		one, other := e.Lock(l, "n"), e.Lock(l, "m", distlock.WithTTL(ttl+time.Millisecond))
		e.NeverLost(one, 3*ttl)
		e.Held(other)
	})
}

func TestTryLockReplacesEndedSessionAtOnce(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a")
		e.Unlock(e.Lock(l, "n"))
		e.Store.ExpireAll("a")
		start := time.Now()
		lk, err := l.TryLock(bg, "n")
		e.Is(err, nil)
		e.Took(start, 0, 0)
		e.Unlock(lk)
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
	coretest.Where(t, coretest.Shared, func(e *env) {
		l, err := distlock.New(unreachable{e.Driver("a").(driver.SessionDriver)}, distlock.WithTTL(ttl))
		e.Is(err, nil)
		defer l.Close()
		for _, lock := range []func(context.Context, string, ...distlock.LockOption) (*distlock.Lock, error){l.TryLock, l.Lock} {
			ctx, cancel := context.WithTimeout(bg, ttl)
			_, err = lock(ctx, "n")
			cancel()
			e.Is(err, context.DeadlineExceeded)
			if !strings.Contains(err.Error(), errRefused.Error()) {
				e.Errorf("%v does not say why", err)
			}
		}
	})
}

func TestWaiterSurvivesLossOfSession(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		lk := e.Lock(e.Locker("holder"), "n")
		waits := e.LockInBackground(bg, e.Locker("a"), "n")
		for range 3 {
			e.Store.ExpireAll("a")
			time.Sleep(ttl)
		}
		if len(waits) > 0 {
			e.Fatalf("ended: %v", (<-waits).Err)
		}
		e.Unlock(lk)
		r := <-waits
		e.Is(r.Err, nil)
		e.NeverLost(r.Lock, 2*ttl)
	})
}

func TestOneSessionForEachTTL(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["shared"], func(e *env) {
		l := e.Locker("a")
		start := time.Now()
		short, long := e.Lock(l, "short"), e.Lock(l, "long", distlock.WithTTL(10*ttl))
		if until := long.ValidUntil().Sub(start); until < 9*ttl-soon {
			e.Errorf("valid for %v", until)
		}
		heal := e.Store.Partition("a")
		e.Lost(short, ttl, distlock.ReasonExpired)
		e.Held(long)
		e.Lost(long, 10*ttl, distlock.ReasonExpired)
		heal()
	})
}

func TestTTLForOneCallIsUnsupportedOnSingleSession(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["single session"], func(e *env) {
		l := e.Locker("a")
		_, err := l.Lock(bg, "n", distlock.WithTTL(2*ttl))
		e.Is(err, distlock.ErrUnsupported)
		if n := e.Store.Requests(); n != 0 {
			e.Errorf("%d requests, want 0", n)
		}
		e.Unlock(e.Lock(l, "n", distlock.WithTTL(ttl)))
		e.Lock(l, "n", distlock.WithFixedLease(2*ttl)) // the Client ends the lease, not the server
	})
}

func TestSessionIsRenewedByOneRequestAtATime(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a")
		lk := e.Lock(l, "n")
		f := e.Inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.SlowReply, Delay: ttl / 8})
		n := e.Store.Requests(memserver.Renew)
		ctx, cancel := context.WithTimeout(bg, ttl)
		defer cancel()
		for range 5 {
			go func() { _ = lk.Renew(ctx) }()
		}
		synctest.Wait()
		if got := e.Store.Requests(memserver.Renew) - n; got != 1 || f.Hits() != 1 {
			e.Errorf("%d renewals at once", got)
		}
		time.Sleep(ttl / 6)
		if got := e.Store.Requests(memserver.Renew) - n; got > 3 {
			e.Errorf("%d renewals for five concurrent calls of Renew, want at most 3", got)
		}
		e.Held(lk)
	})
}

func TestSessionInUseIsNotEndedAsIdle(t *testing.T) {
	for _, kind := range []memserver.Kind{memserver.SlowRequest, memserver.SlowReply} {
		coretest.Where(t, coretest.Shared, func(e *env) {
			l := e.Locker("a")
			e.Unlock(e.Lock(l, "n"))
			time.Sleep(ttl - 10*time.Millisecond) // the session is about to be ended as idle
			e.Inject(memserver.Fault{Op: memserver.Acquire, Times: 1, Kind: kind, Delay: 50 * time.Millisecond})
			lk, err := l.TryLock(bg, "n")
			if err != nil {
				e.Fatal(err)
			}
			if n := e.Store.Requests(memserver.End); n != 0 {
				e.Error("the session was ended during the request")
			}
			time.Sleep(2 * ttl)
			e.Held(lk)
			e.Unlock(lk)
		})
	}
}

func TestSessionTTLShorterThanMarginIsPermanentError(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		// ZooKeeper may grant a shorter TTL than it is asked for.
		e.Kind.Expiry = func(x *driver.Expiry) { x.TTL = ttl / 3 }
		l := e.Locker("a", distlock.WithSafetyMargin(ttl/4))
		start := time.Now()
		_, err := l.Lock(bg, "n")
		e.Took(start, 0, soon)
		if _, ok := errors.AsType[*driver.PermanentError](err); !ok || !strings.Contains(err.Error(), "margin") {
			e.Errorf("Lock: %v", err)
		}
		synctest.Wait()
		if e.Store.Inspect("n").Held {
			e.Error("the lock was not released")
		}
	})
}

func TestLargestSafetyMarginWithOldProofs(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		e.Kind.RenewalsPerTTL = 6
		// As on ZooKeeper, a heartbeat only proves that an earlier one has extended the session.
		var sent []time.Time
		e.Kind.Expiry = func(x *driver.Expiry) {
			sent = append(sent, x.From)
			for len(sent) > 1 && x.From.Sub(sent[1]) >= ttl*5/16 {
				sent = sent[1:]
			}
			x.From = sent[0]
		}
		l := e.Locker("a", distlock.WithSafetyMargin(ttl/3))
		lk := e.Lock(l, "n")
		for start := time.Now(); time.Since(start) < 20*ttl; time.Sleep(ttl * 2 / 7) {
			before := time.Now()
			e.Unlock(e.Lock(l, "other"))
			e.Took(before, 0, 0)
		}
		e.Held(lk)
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
	coretest.Where(t, coretest.Shared, func(e *env) {
		d := &lateError{SessionDriver: e.Driver("a").(driver.SessionDriver)}
		l, err := distlock.New(d, distlock.WithTTL(ttl))
		e.Is(err, nil)
		defer l.Close()
		e.Lock(l, "other")
		time.Sleep(ttl / 5)
		d.first = func() {
			e.Store.ExpireAll("a")
			time.Sleep(ttl / 6) // until a renewal detects the loss
		}
		d.armed.Store(true)
		lk, err := l.TryLock(bg, "n") // the session is lost during this call
		if err != nil {
			e.Fatal(err)
		}
		e.Unlock(lk)

		d.first = func() {}
		d.armed.Store(true)
		if _, err := l.TryLock(bg, "n"); err == nil { // this time the session is not lost
			e.Error("TryLock made a second attempt")
		}
	})
}

func TestOneRenewalWithoutReplyLosesNoLock(t *testing.T) {
	coretest.Each(t, func(e *env) {
		for range 20 { // the pauses are random
			l := e.Locker("a", distlock.WithSafetyMargin(ttl/3))
			lk := e.Lock(l, "n")
			e.Inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.SlowRequest, Delay: ttl})
			e.NeverLost(lk, 3*ttl)
			e.Is(l.Close(), nil)
		}
	})
}

// A server of a cluster does not reply. The locks on the other servers must be renewed.
func TestRenewalsWithoutReplyDelayNoOthers(t *testing.T) {
	coretest.Where(t, coretest.OwnTTL, func(e *env) {
		l := e.Locker("a", coretest.ShortReleaseTimeout())
		for i := range 30 {
			name := fmt.Sprint("silent", i)
			e.Lock(l, name, distlock.WithTTL(time.Minute))
			e.Inject(memserver.Fault{Op: memserver.Renew, Lock: name, Times: -1, Kind: memserver.SlowRequest, Delay: time.Minute})
			time.Sleep(600 * time.Millisecond) // otherwise one request renews them all
		}
		e.NeverLost(e.Lock(l, "n"), time.Minute)
	})
}

func TestNearestDeadlineIsRenewedFirst(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["queue"], func(e *env) {
		l, err := distlock.New(struct{ driver.Driver }{e.Driver("a")}) // with a request for each renewal
		e.Is(err, nil)
		defer l.Close()
		for i := range 400 {
			e.Lock(l, fmt.Sprint(i))
		}
		defer e.Inject(memserver.Fault{Kind: memserver.SlowReply, Delay: 70 * time.Millisecond, Times: -1}).Remove()
		e.NeverLost(e.Lock(l, "leader", distlock.WithTTL(2*time.Second)), 15*time.Second)
	})
}
