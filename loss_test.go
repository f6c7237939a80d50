package distlock_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/lease"
	"example.com/distlock/internal/lib/memserver"
)

// A stuckError blocks the code that asks whether it is ErrNotHeld. For the error of a release, that
// code holds the mutex of the cleanups.
type stuckError struct{ block func() }

func (stuckError) Error() string { return "stuck" }
func (e stuckError) Is(target error) bool {
	if target == driver.ErrNotHeld {
		e.block()
	}
	return false
}

// This test runs in real time, since virtual time stands still while a goroutine waits for a mutex.
func TestLossDoesNotWaitForCleanup(t *testing.T) {
	slow(t)
	for _, name := range []string{"queue", "shared"} {
		t.Run(name, func(t *testing.T) {
			const short = 300 * time.Millisecond
			e := &env{t, memserver.NewStore(), kinds[name]}
			e.o.LocksPerSession = 2
			l := e.locker("a", distlock.WithTTL(time.Hour))
			var signals []<-chan struct{}
			for i, opt := range []distlock.LockOption{distlock.WithTTL(short), distlock.WithFixedLease(short), distlock.WithMaxHold(short)} {
				for k := range 5 {
					lk := e.lock(l, strconv.Itoa(10*i+k), opt)
					signals = append(signals, lk.Lost(), lk.Context(bg).Done())
				}
			}
			stuck, resume := make(chan struct{}), make(chan struct{})
			defer close(resume)
			e.inject(memserver.Fault{Op: memserver.Release, Lock: "stuck", Kind: memserver.FailBefore, Err: stuckError{sync.OnceFunc(func() { close(stuck); <-resume })}})
			lk := e.lock(l, "stuck")
			go func() { _ = lk.Unlock() }()
			<-stuck
			e.inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.FailBefore, Times: -1})
			for i, signal := range signals {
				select {
				case <-signal:
				case <-time.After(10 * time.Second):
					t.Fatalf("signal %d of %d waits for the cleanup", i+1, len(signals))
				}
			}
		})
	}
}

// pauseBookkeeping blocks all timers of c but the urgent ones, until resume is called.
func pauseBookkeeping(c *distlock.Client) (resume func()) {
	resumed := make(chan struct{})
	c.Clock().Soon(func() { <-resumed })
	synctest.Wait()
	return sync.OnceFunc(func() { close(resumed) })
}

func TestLossDoesNotWaitForBookkeeping(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		defer pauseBookkeeping(l)() // so nothing is renewed
		var told sync.WaitGroup
		told.Add(2)
		began := time.Now()
		work := func(ctx context.Context) error {
			defer told.Done()
			select {
			case <-ctx.Done():
			case <-time.After(ttl):
			}
			e.took(began, ttl-margin, ttl-margin)
			return nil
		}
		go func() {
			_ = distlock.Do(bg, l, "one", func(ctx context.Context, _ *distlock.Lock) error { return work(ctx) })
		}()
		go func() {
			_ = distlock.DoAll(bg, l, []string{"x", "y"}, func(ctx context.Context, _ []*distlock.Lock) error { return work(ctx) })
		}()
		e.lost(e.lock(l, "limited", distlock.WithMaxHold(ttl/2)), ttl/2, distlock.ReasonMaxHold)
		told.Wait()
		if n := l.Records(); n != 4 || e.s.Requests(memserver.Release) > 0 {
			e.Errorf("the bookkeeping has begun: %d records, %d releases", n, e.s.Requests(memserver.Release))
		}
	})
}

func TestCloseTellsHoldersBeforeBookkeeping(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		first, second := e.lock(l, "1"), e.lock(l, "2")
		defer pauseBookkeeping(l)()
		go func() { _ = l.Close() }()
		e.lost(first, 0, distlock.ReasonClosed)
		e.lost(second, 0, distlock.ReasonClosed)
	})
}

func TestTryLockAfterLossWaitsForBookkeeping(t *testing.T) {
	bubble(t, kinds["queue"], func(e *env) {
		l := e.locker("a")
		lk := e.lock(l, "n")
		resume := pauseBookkeeping(l)
		defer resume()
		e.s.Expire("n")
		e.lost(lk, 0, distlock.ReasonRevoked)
		time.AfterFunc(soon, resume)
		began := time.Now()
		ctx, cancel := context.WithTimeout(bg, soon/2)
		defer cancel()
		_, err := l.TryLock(ctx, "n")
		e.is(err, context.DeadlineExceeded)
		e.took(began, soon/2, soon/2)
		_, err = l.TryLock(bg, "n")
		e.is(err, nil)
	})
}

// The driver has reported the loss, but the holder has not been told yet.
func TestAnnouncedLossIsNotHandedOff(t *testing.T) {
	bubble(t, kinds["queue"], func(e *env) {
		l := e.locker("a", distlock.WithHandOff(ttl))
		lk := e.lock(l, "n")
		next := e.lockInBackground(bg, l, "n", distlock.WithWait(ttl))
		l.Clock().Urgent.Soon(func() { time.Sleep(soon) })
		e.s.Expire("n")
		e.lock(e.locker("b"), "n")
		synctest.Wait()
		e.is(lk.Unlock(), distlock.ErrLost)
		e.is((<-next).err, distlock.ErrHeld)
	})
}

func TestRefusedRenewalIsReportedBeforeTheLoss(t *testing.T) {
	each(t, func(e *env) {
		var ev events
		lk := e.lock(e.locker("a", distlock.WithObserver(ev.observe)), "n")
		e.inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.FailBefore, Err: driver.ErrNotHeld})
		e.lost(lk, ttl/3, distlock.ReasonRevoked)
		time.Sleep(soon)
		ev.mu.Lock()
		defer ev.mu.Unlock()
		if all := ev.all; len(all) != 3 || all[1].Kind != distlock.EventRenewed || !errors.Is(all[1].Err, distlock.ErrNotHeld) || all[2].Kind != distlock.EventLost {
			e.Errorf("events: %v", all)
		}
	})
}

func TestMarginGrowsWithTheHolders(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		l, err := distlock.New(&idleDriver{}, distlock.WithTTL(ttl))
		e.is(err, nil)
		defer l.Close()
		lk := e.lock(l, "n")
		renew := func(after, want time.Duration) {
			e.Helper()
			time.Sleep(after)
			e.is(lk.Renew(bg), nil)
			if got := ttl - time.Until(lk.ValidUntil()); got != want {
				e.Errorf("margin %v, want %v", got, want)
			}
		}
		var others []*distlock.Lock
		for i := range 2000 {
			others = append(others, e.lock(l, strconv.Itoa(i)))
		}
		const ms = time.Millisecond
		renew(ms, margin+ms) // the deadline does not move back
		renew(soon, margin+20*ms)
		// At most a tenth of the TTL is added, and the sum is at most a third.
		for short, want := range map[time.Duration]time.Duration{100 * ms: 13 * ms, 7 * ms: 7 * ms / 3} {
			lk := e.lock(l, "short", distlock.WithTTL(short))
			if got := short - time.Until(lk.ValidUntil()); got != want {
				e.Errorf("margin %v for a TTL of %v, want %v", got, short, want)
			}
			e.unlock(lk)
		}
		for _, other := range others {
			e.unlock(other)
		}
		renew(soon, margin)
	})
}

// One server may deny a lock that the others still have, as ZooKeeper does with a hidden node. Only then
// is there a reason to delay the release, and with it Close.
func TestTimeToStopAfterRevocation(t *testing.T) {
	const stop = ttl / 10
	for reason, want := range map[error]time.Duration{driver.ErrNotHeld: 0, lease.RemainsError{Err: driver.ErrNotHeld}: stop} {
		each(t, func(e *env) {
			lk := e.lock(e.locker("a", distlock.WithSafetyMargin(stop)), "n")
			e.inject(memserver.Fault{Op: memserver.Renew, Kind: memserver.FailBefore, Err: reason})
			e.lost(lk, ttl/3, distlock.ReasonRevoked)
			began := time.Now()
			e.lock(e.locker("b"), "n")
			e.took(began, want, 2*want+stop/2)
		})
	}
}
