package cleanup_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/test/coretest"
)

func TestUnlockIsNotReportedAsLoss(t *testing.T) {
	coretest.Each(t, func(e *env) {
		seen := &coretest.Events{}
		l := e.Locker("a", distlock.WithObserver(seen.Observe))
		lk := e.Lock(l, "n")
		token := lk.Token()
		e.Unlock(lk)
		e.Is(lk.Err(), distlock.ErrReleased)
		e.IsNot(lk.Err(), distlock.ErrLost)
		e.Is(context.Cause(lk.Context(bg)), distlock.ErrReleased)
		if lk.Token() != token || !lk.ValidUntil().IsZero() {
			e.Errorf("after Unlock: token %v, want %v; deadline %v, want none", lk.Token(), token, lk.ValidUntil())
		}
		e.Free()
		e.NeverLost(lk, 3*ttl)
		if n := len(seen.Of(distlock.EventLost)); n != 0 {
			e.Errorf("%d loss events, want 0", n)
		}
	})
}

func TestSecondUnlockReturnsErrNotHeld(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		e.Unlock(lk)
		n := e.Store.Requests()
		for range 2 {
			err := lk.Unlock()
			e.Is(err, distlock.ErrNotHeld)
			e.IsNot(err, distlock.ErrLost, distlock.ErrHeld)
		}
		if got := e.Store.Requests(); got != n {
			e.Errorf("%d requests, want 0", got-n)
		}
	})
}

func TestUnlockAfterLossReturnsErrLost(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l, rival := e.Locker("a"), e.Locker("b")
		lk := e.Lock(l, "n")
		e.Store.Expire("n")
		theirs := e.Lock(rival, "n")
		e.Lost(lk, ttl, distlock.ReasonRevoked)
		for range 2 {
			e.Is(lk.Unlock(), distlock.ErrLost)
		}
		e.NeverLost(theirs, 2*ttl)
	})
}

func TestUnlockReturnsErrLostAfterUnnoticedLoss(t *testing.T) {
	coretest.Where(t, func(o kind) bool { return o.Quiet && !o.Sessions }, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		e.Store.Expire("n")
		e.Is(lk.Unlock(), distlock.ErrLost, distlock.ErrNotHeld)
		e.NeverLost(lk, ttl)
	})
}

func TestUnlockAfterExpiryIsNotErrHeld(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a")
		alone, followed := e.Lock(l, "alone", distlock.WithFixedLease(ttl)), e.Lock(l, "followed", distlock.WithFixedLease(ttl))
		next := e.Lock(e.Locker("b"), "followed")
		for _, lk := range []*distlock.Lock{alone, followed} {
			err := lk.Unlock()
			e.Is(err, distlock.ErrNotHeld, distlock.ErrLost)
			e.IsNot(err, distlock.ErrHeld)
		}
		e.NeverLost(next, 2*ttl)
	})
}

func TestFailedUnlockFreesTheNameInItsClient(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a")
		for how, expire := range map[string]func(name string){
			"noticed":   func(string) { time.Sleep(ttl) },
			"unnoticed": func(name string) { e.Store.Expire(name) },
		} {
			first := e.Lock(l, how, distlock.WithFixedLease(ttl))
			ctx, cancel := context.WithTimeout(bg, ttl+soon)
			waits := e.LockInBackground(ctx, l, how)
			expire(how)
			e.Is(first.Unlock(), distlock.ErrLost)
			r := <-waits
			cancel()
			e.Is(r.Err, nil)
			e.Unlock(r.Lock)
			lk, err := l.TryLock(bg, how)
			e.Is(err, nil)
			e.Unlock(lk)
		}
	})
}

func TestUnlockReturnsAfterReleaseTimeout(t *testing.T) {
	coretest.Each(t, func(e *env) {
		for _, kind := range []memserver.Kind{memserver.HangRequest, memserver.SlowRequest} {
			l := e.Locker("a", distlock.WithReleaseTimeout(time.Second))
			lk := e.Lock(l, "n")
			f := e.Inject(memserver.Fault{Op: memserver.Release, Kind: kind, Delay: time.Minute})
			start := time.Now()
			err := lk.Unlock()
			e.Is(err, context.DeadlineExceeded)
			e.IsNot(err, distlock.ErrNotHeld, distlock.ErrLost)
			if !strings.Contains(err.Error(), "release timeout of 1s") {
				e.Errorf("Unlock: %v, want the release timeout in it", err)
			}
			e.Took(start, time.Second, time.Second+soon)
			e.Is(lk.Err(), distlock.ErrReleased)
			f.Resume()
			time.Sleep(10 * time.Second) // the release goes on in the background
			e.Free()
			e.Is(lk.Unlock(), nil)
		}
	})
}

func TestSecondUnlockReportsSameRelease(t *testing.T) {
	for _, kind := range []memserver.Kind{memserver.FailBefore, memserver.LoseReply} {
		coretest.Each(t, func(e *env) {
			lk := e.Lock(e.Locker("a", coretest.ShortReleaseTimeout()), "n")
			f := e.Inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: kind})
			e.Is(lk.Unlock(), memserver.ErrInjected)
			for range 3 { // the release still fails
				err := lk.Unlock()
				e.Is(err, memserver.ErrInjected)
				e.IsNot(err, distlock.ErrNotHeld, distlock.ErrLost)
			}
			f.Remove()
			time.Sleep(ttl / 2) // shorter than the TTL, so only a retry can release the lock
			e.Free()
			e.Is(lk.Unlock(), nil) // the first Unlock after the confirmation returns nil
			e.Is(lk.Unlock(), distlock.ErrNotHeld)
			e.NeverLost(lk, ttl)
		})
	}
}

func TestUnlockSucceedsOnceTTLHasPassed(t *testing.T) {
	coretest.Where(t, coretest.OwnTTL, func(e *env) {
		lk := e.Lock(e.Locker("a", coretest.ShortReleaseTimeout()), "n")
		e.Inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.FailBefore})
		e.Is(lk.Unlock(), memserver.ErrInjected)
		time.Sleep(2*ttl + 10*time.Millisecond)
		e.Free()
		e.Is(lk.Unlock(), nil)
		e.Is(lk.Unlock(), distlock.ErrNotHeld)
	})
}

// A renewal that was sent before Unlock can reach the server after it, and extend the
// lease.
func TestUnlockFailsWhileLateRenewalKeepsLock(t *testing.T) {
	coretest.Where(t, coretest.OwnTTL, func(e *env) {
		lk := e.Lock(e.Locker("a", coretest.ShortReleaseTimeout()), "n")
		renewal := e.Inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.Late})
		<-renewal.Reached()
		e.Inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.FailBefore})
		e.Is(lk.Unlock(), memserver.ErrInjected)
		time.Sleep(ttl / 2)
		renewal.Resume()
		for lk.Unlock() != nil {
		}
		if e.Store.Inspect("n").Held {
			e.Error("Unlock returned nil, but the server keeps the lock")
		}
	})
}

// A second Unlock does not wait for the next retry in the background.
func TestSecondUnlockRetriesAtOnce(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a", coretest.ShortReleaseTimeout(), distlock.WithTTL(time.Minute)), "n")
		f := e.Inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.FailBefore})
		e.Is(lk.Unlock(), memserver.ErrInjected)
		time.Sleep(20 * time.Second) // by now the pauses between retries are long
		f.Remove()
		start := time.Now()
		e.Is(lk.Unlock(), nil)
		e.Took(start, 0, 0)
	})
}

// The server has lost its data in a restart, and somebody else has acquired the lock before
// Unlock is called. Unlock reports this even if its first tries fail.
func TestUnlockAfterOutageReportsLoss(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		e.Inject(memserver.Fault{Op: memserver.Release, Locker: "a", Times: 3, Kind: memserver.FailBefore})
		heal := e.Store.Partition("a")
		e.Store.Expire("n")
		theirs := e.Lock(e.Locker("b"), "n")
		go func() { time.Sleep(ttl / 10); heal() }()
		e.Is(lk.Unlock(), distlock.ErrNotHeld)
		e.NeverLost(theirs, ttl)
	})
}

// If the lease has expired since Unlock was called, it is no loss that the lock is gone.
func TestUnlockSucceedsIfLeaseExpiresDuringOutage(t *testing.T) {
	coretest.Where(t, coretest.OwnTTL, func(e *env) {
		lk := e.Lock(e.Locker("a", distlock.WithReleaseTimeout(2*ttl)), "n")
		f := e.Inject(memserver.Fault{Op: memserver.Release, Locker: "a", Times: -1, Kind: memserver.FailBefore})
		time.AfterFunc(ttl+ttl/2, f.Remove)
		waits := e.LockInBackground(bg, e.Locker("b"), "n")
		e.Is(lk.Unlock(), nil)
		theirs := <-waits
		e.Is(theirs.Err, nil)
		e.NeverLost(theirs.Lock, ttl)
	})
}

func TestUnlockFailsWhileSessionKeepsLock(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a")
		other := e.Lock(l, "other")
		lk := e.Lock(l, "n")
		f := e.Inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.FailBefore})
		e.Is(lk.Unlock(), memserver.ErrInjected)
		time.Sleep(5 * ttl)
		if !e.Store.Inspect("n").Held {
			e.Fatal("the session has not kept the lock")
		}
		e.Is(lk.Unlock(), memserver.ErrInjected)
		f.Remove()
		time.Sleep(6 * time.Second) // the longest pause between tries is 5 s
		if e.Store.Inspect("n").Held {
			e.Error("the release was not retried")
		}
		e.Is(lk.Unlock(), nil)
		e.Held(other)
	})
}

func TestUnlockSucceedsOnceSessionHasExpired(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a")
		lk := e.Lock(l, "n")
		heal := e.Store.Partition("a")
		defer heal()
		err := lk.Unlock()
		e.Is(err, context.DeadlineExceeded)
		e.IsNot(err, distlock.ErrNotHeld)
		time.Sleep(3 * ttl)
		e.Free()
		e.Is(lk.Unlock(), nil)
	})
}

func TestUnlockDoesNotWaitForRenewal(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		f := e.Inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.HangRequest})
		<-f.Reached()
		start := time.Now()
		e.Unlock(lk)
		e.Took(start, 0, 0)
		f.Resume() // the renewal fails now, but that is no loss
		e.NeverLost(lk, 2*ttl)
		e.Is(lk.Err(), distlock.ErrReleased)
	})
}

func TestUnlockRetriesAfterNetworkErrors(t *testing.T) {
	for _, kind := range []memserver.Kind{memserver.FailBefore, memserver.LoseReply} {
		coretest.Each(t, func(e *env) {
			seen := &coretest.Events{}
			lk := e.Lock(e.Locker("a", distlock.WithObserver(seen.Observe)), "n")
			e.Inject(memserver.Fault{Op: memserver.Release, Times: 3, Kind: kind})
			start := time.Now()
			e.Is(lk.Unlock(), nil)
			e.Took(start, time.Millisecond, ttl/4)
			e.Free()
			if ev := seen.Of(distlock.EventReleased); len(ev) != 1 || ev[0].Err != nil {
				e.Errorf("events %+v, want one release without an error", ev)
			}
		})
	}
}

// While an Unlock waits, the pauses between retries stay short, so that it notices soon
// when the server is back.
func TestWaitingUnlockRetriesOften(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a", distlock.WithTTL(time.Minute), distlock.WithReleaseTimeout(5*time.Second)), "n")
		f := e.Inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.FailBefore})
		time.AfterFunc(4*time.Second, f.Remove)
		e.Is(lk.Unlock(), nil)
	})
}

// The release timeout ends the first try and the wait for it at the same time. Unlock must
// still return the error of the try.
func TestUnlockSaysWhyItTimedOut(t *testing.T) {
	coretest.Each(t, func(e *env) {
		for range 20 {
			l := e.Locker("a", coretest.ShortReleaseTimeout())
			lk := e.Lock(l, "n")
			f := e.Inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.SlowRequest})
			err := lk.Unlock()
			e.Is(err, context.DeadlineExceeded)
			if strings.Contains(err.Error(), "not confirmed") {
				e.Errorf("Unlock: %v", err)
			}
			f.Remove()
			f.Resume()
			e.Is(lk.Unlock(), nil)
		}
	})
}

func TestUnlockReturnsAPermanentErrorAtOnce(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		denied := &driver.PermanentError{Err: errors.New("no permission")}
		f := e.Inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.FailBefore, Err: denied})
		start := time.Now()
		e.Is(lk.Unlock(), denied)
		e.Took(start, 0, 0)
		f.Remove()
		e.Is(lk.Unlock(), nil) // the permission was granted
		e.Took(start, 0, 0)
		e.Free()
	})
}

func TestConcurrentUnlocksWaitForSameRelease(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		e.Inject(memserver.Fault{Op: memserver.Release, Kind: memserver.SlowReply, Delay: time.Second})
		start := time.Now()
		errs := make(chan error, 2)
		for range 2 {
			go func() { errs <- lk.Unlock() }()
		}
		a, b := <-errs, <-errs
		e.Took(start, time.Second, time.Second)
		if a != nil {
			a, b = b, a
		}
		e.Is(a, nil)
		e.Is(b, distlock.ErrNotHeld)
	})
}

// A driver that has dropped a session no longer knows its locks, but the server may still
// keep them.
func TestUnlockFailsWhileLostSessionKeepsLock(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a", coretest.ShortReleaseTimeout())
		lk := e.Lock(l, "n")
		e.Inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.FailBefore})
		e.Inject(memserver.Fault{Op: memserver.End, Times: -1, Kind: memserver.FailBefore})
		// The server renews the session, but the Client gets no reply.
		e.Inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.LoseReply})
		e.Is(lk.Unlock(), memserver.ErrInjected)
		for lk.Unlock() != nil {
		}
		if e.Store.Inspect("n").Held {
			e.Error("Unlock returned nil, but the server keeps the lock")
		}
	})
}

// lateRelease is a driver whose first Release of a lock succeeds, but long after its
// context has ended.
type lateRelease struct {
	driver.Driver
	after time.Duration
}

type lateReleaseLock struct {
	driver.Lock
	after time.Duration
}

func (d lateRelease) NewLock(r driver.Request) driver.Lock {
	return &lateReleaseLock{d.Driver.NewLock(r), d.after}
}

func (l *lateReleaseLock) Release(ctx context.Context) error {
	if l.after == 0 {
		return driver.ErrNotHeld // the first call has released the lock
	}
	time.Sleep(l.after)
	l.after = 0
	return l.Lock.Release(context.WithoutCancel(ctx))
}

func TestUnlockAcceptsLateReply(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["queue"], func(e *env) {
		l, err := distlock.New(lateRelease{e.Driver("a"), 3 * coretest.ShortTimeout}, coretest.ShortReleaseTimeout())
		e.Is(err, nil)
		defer l.Close()
		lk := e.Lock(l, "n")
		e.Is(lk.Unlock(), context.DeadlineExceeded)
		for err = context.DeadlineExceeded; errors.Is(err, context.DeadlineExceeded); {
			err = lk.Unlock()
		}
		e.Is(err, nil)
		if err != nil {
			e.Errorf("Unlock: %v", err)
		}
		e.Is(lk.Unlock(), distlock.ErrNotHeld)
	})
}

// A release that arrives after Close has ended the session finds no lock. This is no loss,
// because the Client itself ended the session.
func TestUnlockDuringCloseIsNotErrNotHeld(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a")
		lk := e.Lock(l, "n")
		e.Inject(memserver.Fault{Op: memserver.End, Kind: memserver.SlowReply, Delay: ttl / 4})
		e.Inject(memserver.Fault{Op: memserver.Release, Kind: memserver.SlowRequest, Delay: ttl / 8})
		err := make(chan error)
		go func() { err <- lk.Unlock() }()
		synctest.Wait()
		e.Is(l.Close(), nil)
		e.Is(<-err, nil)
	})
}

func TestConcurrentUnlocksReleaseOnce(t *testing.T) {
	coretest.Each(t, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		errs := make(chan error, 10)
		for range 10 {
			go func() { errs <- lk.Unlock() }()
		}
		ok := 0
		for range 10 {
			if err := <-errs; err == nil {
				ok++
			} else if errors.Is(err, distlock.ErrLost) {
				e.Error(err)
			}
		}
		if n := e.Store.Requests(memserver.Release); n != 1 || ok != 1 {
			e.Errorf("%d requests, and %d calls returned nil, want 1 and 1", n, ok)
		}
	})
}

func TestLocalWaiterGetsLockWhileReleaseIsRetried(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a", distlock.WithReleaseTimeout(10*time.Millisecond))
		lk := e.Lock(l, "n")
		waits := e.LockInBackground(bg, l, "n")
		e.Inject(memserver.Fault{Op: memserver.Release, Times: 2, Kind: memserver.FailBefore})
		e.Is(lk.Unlock(), memserver.ErrInjected)
		start := time.Now()
		r := <-waits
		e.Is(r.Err, nil)
		e.Took(start, 0, ttl)
		synctest.Wait()
		e.NeverLost(r.Lock, 2*ttl)
	})
}

// The server releases the lock, but the driver's call never returns.
func TestHungReleaseDoesNotBlockSameClient(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l, rival := e.Locker("a"), e.Locker("rival")
		lk := e.Lock(l, "n")
		e.Inject(memserver.Fault{Op: memserver.Release, Kind: memserver.HangReply})
		_ = lk.Unlock()
		e.Unlock(e.Lock(rival, "n"))
		ctx, cancel := context.WithTimeout(bg, 100*ttl)
		defer cancel()
		if _, err := l.Lock(ctx, "n"); err != nil {
			e.Errorf("Lock failed within %v, although the lock was free: %v", 100*ttl, err)
		}
	})
}

// 64 cleanups can run at a time. If all of them hang, other locks must still be released.
func TestHungReleasesDoNotBlockOtherReleases(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l, rival := e.Locker("a"), e.Locker("rival")
		keeps := e.Lock(l, "keeps the session") // so that its end does not release the other locks
		e.Inject(memserver.Fault{Op: memserver.Release, Times: 64, Kind: memserver.HangReply})
		for i := range 64 {
			e.Lock(l, fmt.Sprint(i), distlock.WithMaxHold(ttl/10))
		}
		time.Sleep(ttl)
		lk := e.Lock(l, "n", distlock.WithMaxHold(ttl/10))
		e.Lost(lk, ttl/10, distlock.ReasonMaxHold)
		ctx, cancel := context.WithTimeout(bg, 100*ttl)
		defer cancel()
		if _, err := rival.Lock(ctx, "n"); err != nil {
			e.Errorf("not released %v after the loss: %v", 100*ttl, err)
		}
		e.Held(keeps)
	})
}

// Cleanups of attempts whose Acquire hangs must not delay other releases.
func TestHungAttemptsDoNotDelayReleases(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l, rival := e.Locker("a"), e.Locker("rival")
		e.Lock(l, "keeps the session")
		const hung = 640
		e.Inject(memserver.Fault{Op: memserver.Acquire, Locker: "a", Times: hung, Kind: memserver.HangReply})
		var calls sync.WaitGroup
		for i := range hung {
			calls.Go(func() { _, _ = l.TryLock(bg, fmt.Sprint(i)) })
		}
		calls.Wait()
		lk, err := l.TryLock(bg, "n", distlock.WithMaxHold(ttl/10))
		e.Is(err, nil)
		e.Lost(lk, ttl/10, distlock.ReasonMaxHold)
		start := time.Now()
		e.Lock(rival, "n")
		e.Took(start, 0, 2*time.Second)
	})
}

// If the server responds again after an outage, a lost session must not block its locks until
// it expires.
func TestSessionIsEndedAfterOutage(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l := e.Locker("a", distlock.WithTTL(time.Minute))
		lk := e.Lock(l, "n")
		e.Inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.LoseReply})
		outage := e.Inject(memserver.Fault{Op: memserver.End, Times: -1, Kind: memserver.FailBefore})
		<-lk.Lost()
		time.Sleep(20 * time.Second)
		outage.Remove()
		start := time.Now()
		e.Unlock(e.Lock(e.Locker("b"), "n"))
		e.Took(start, 0, 5*time.Second)
	})
}

// extendingEnd is a driver that extends a session when it fails to end it, as a new connection
// to ZooKeeper may. Like ZooKeeper's, its server keeps a session for almost half a TTL longer than
// it says.
type extendingEnd struct {
	driver.SessionDriver
	renewals *memserver.Injected // the fault that makes all renewals before End fail
}

type extendingSession struct {
	driver.Session
	d extendingEnd
}

func (d extendingEnd) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	s, e, err := d.SessionDriver.OpenSession(ctx, ttl*14/10)
	e.TTL = ttl
	return extendingSession{s, d}, e, err
}

func (d extendingEnd) NewLock(r driver.Request) driver.Lock {
	r.Session = r.Session.(extendingSession).Session
	return d.SessionDriver.NewLock(r)
}

func (s extendingSession) End(ctx context.Context) error {
	s.d.renewals.Remove()
	_, err := s.Renew(ctx)
	return errors.Join(err, coretest.ErrBrokenPipe)
}

func TestUnlockIsNotConfirmedWhileEndExtendsSession(t *testing.T) {
	for _, releaseTimeout := range []time.Duration{9 * time.Second, time.Minute} {
		coretest.Where(t, coretest.Shared, func(e *env) {
			renewals := e.Inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore})
			d := extendingEnd{e.Driver("a").(driver.SessionDriver), renewals}
			l, err := distlock.New(d, distlock.WithTTL(10*time.Second), distlock.WithReleaseTimeout(releaseTimeout))
			e.Is(err, nil)
			defer l.Close()
			lk := e.Lock(l, "n")
			e.Inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.FailBefore})
			for lk.Unlock() != nil {
			}
			if i := e.Store.Inspect("n"); i.Held {
				e.Errorf("Unlock returned nil, but the server keeps the lock for another %v", i.Remaining)
			}
		})
	}
}
