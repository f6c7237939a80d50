package queue_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/test/coretest"
)

func TestLocalQueueIsFIFOWithOneWaiterAtServer(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a")
		rival := e.Lock(e.Locker("rival"), "n")
		var mu sync.Mutex
		var order []int
		var wg sync.WaitGroup
		for i := range 10 {
			wg.Go(func() {
				lk, err := l.Lock(bg, "n")
				e.Is(err, nil)
				mu.Lock()
				order = append(order, i)
				mu.Unlock()
				e.Is(lk.Unlock(), nil)
			})
			synctest.Wait()
			if n := len(e.Store.Inspect("n").Waiters); n > 1 {
				e.Fatalf("%d callers of one Client wait at the server, want at most 1", n)
			}
		}
		e.Unlock(rival)
		wg.Wait()
		if !slices.IsSorted(order) || len(order) != 10 {
			e.Errorf("served in the order %v", order)
		}
		e.Free()
	})
}

func TestCanceledLocalWaiterDoesNotBlockNext(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a")
		lk := e.Lock(l, "n")
		ctx, cancel := context.WithCancel(bg)
		first := e.LockInBackground(ctx, l, "n")
		second := e.LockInBackground(bg, l, "n")
		cancel()
		e.Is((<-first).Err, context.Canceled, distlock.ErrHeld)
		e.Unlock(lk)
		r := <-second
		e.Is(r.Err, nil)
		e.Unlock(r.Lock)
		e.Free()
	})
}

func TestTimeoutOfOneTryLockDoesNotEndAnother(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		l, err := distlock.New(slowToGiveUp{e.Driver("a").(driver.SessionDriver)}, distlock.WithTTL(ttl))
		e.Is(err, nil)
		defer l.Close()
		go func() {
			ctx, cancel := context.WithTimeout(bg, 50*time.Millisecond)
			defer cancel()
			_, _ = l.TryLock(ctx, "impatient")
		}()
		time.Sleep(55 * time.Millisecond)
		start := time.Now()
		_, err = l.TryLock(bg, "n")
		e.IsNot(err, context.Canceled) // only the first call's context has ended
		e.Took(start, ttl/3, ttl)
	})
}

// A caller learns who has the lock even if it never asked the server.
func TestErrHeldNamesHolderInSameProcess(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["poll"], func(e *env) {
		a, b := e.Locker("a", distlock.WithMetadata("web-1")), e.Locker("b", distlock.WithMetadata("web-2"))
		check := func(l distlock.Locker) {
			e.Helper()
			_, err := l.TryLock(bg, "n")
			_, err2 := l.Lock(bg, "n", distlock.WithWait(time.Second))
			for _, err := range []error{err, err2} {
				if e.Is(err, distlock.ErrHeld); !strings.Contains(err.Error(), "web-1") {
					e.Errorf("%v, want the name of the holder", err)
				}
			}
		}
		e.Lock(a, "n")
		check(a)
		e.LockInBackground(bg, b, "n") // b's next callers wait behind this one
		check(b)
	})
}

// All callers arrive before the first has a reply, and each gets its turn too late for a reply of
// its own.
func TestLocalWaitersLearnThatLockIsHeld(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a")
		e.Unlock(e.Lock(l, "n"))
		e.Lock(e.Locker("rival"), "n")
		e.Inject(memserver.Fault{Locker: "a", Kind: memserver.SlowReply, Delay: 10 * time.Millisecond, Times: -1})
		for _, gap := range []time.Duration{0, time.Millisecond} {
			var wg sync.WaitGroup
			for range 5 {
				wg.Go(func() { e.Is(tryBriefly(l), nil) })
				time.Sleep(gap)
			}
			wg.Wait()
		}
	})
}

// tryBriefly waits 300 ms for a lock that must stay held.
func tryBriefly(l distlock.Locker) error {
	_, err := distlock.TryDo(bg, l, "n", func(context.Context, *distlock.Lock) error {
		return errors.New("two holders at once")
	}, distlock.WithWait(300*time.Millisecond))
	return err
}

// Callers with short waits follow each other without a gap. They must not pass on an old ErrHeld
// for ever: TryDo would hide the outage.
func TestLocalWaitersNoticeSilentServer(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a", distlock.WithTTL(time.Minute))
		e.Lock(e.Locker("rival"), "n")
		e.LockInBackground(bg, l, "n", distlock.WithWait(300*time.Millisecond))
		defer e.Store.Partition("a")()
		for range 60 {
			e.LockInBackground(bg, l, "n", distlock.WithWait(300*time.Millisecond))
			time.Sleep(100 * time.Millisecond)
		}
		err := tryBriefly(l)
		e.Is(err, context.DeadlineExceeded)
		e.IsNot(err, distlock.ErrHeld)
	})
}

// Callers arrive about as fast as the server answers, and all wait equally long. Whenever one gives
// up, the next in line has too little time left for its requests.
func TestSteadyStreamOfShortWaits(t *testing.T) {
	const ms, wait = time.Millisecond, 300 * time.Millisecond
	withWait := func(l distlock.Locker) (*distlock.Lock, error) { return l.Lock(bg, "n", distlock.WithWait(wait)) }
	withDeadline := func(l distlock.Locker) (*distlock.Lock, error) {
		ctx, cancel := context.WithTimeout(bg, wait)
		defer cancel()
		return l.Lock(ctx, "n")
	}
	for _, c := range []struct {
		gap, roundTrip time.Duration
		lock           func(distlock.Locker) (*distlock.Lock, error)
	}{
		{20 * ms, 30 * ms, withWait},
		{20 * ms, 50 * ms, withDeadline},
		{20 * ms, 90 * ms, withWait},
		{55 * ms, 50 * ms, withWait},
	} {
		t.Run(fmt.Sprint(c.gap, " ", c.roundTrip), func(t *testing.T) {
			coretest.Each(t, func(e *env) {
				l := e.Locker("a", distlock.WithTTL(time.Minute))
				e.Unlock(e.Lock(l, "n"))
				rival := e.Lock(e.Locker("rival"), "n")
				e.Inject(memserver.Fault{Locker: "a", Kind: memserver.SlowReply, Delay: c.roundTrip, Times: -1})
				var acquired, failed atomic.Int32
				var wg sync.WaitGroup
				defer wg.Wait()
				stream := func(d time.Duration) {
					for range d / c.gap {
						wg.Go(func() {
							if lk, err := c.lock(l); err == nil {
								acquired.Add(1)
								_ = lk.Unlock()
							} else if !errors.Is(err, distlock.ErrHeld) {
								failed.Add(1)
							}
						})
						time.Sleep(c.gap)
					}
				}
				if stream(6 * time.Second); failed.Load() > 0 {
					e.Errorf("%d errors lack ErrHeld, although the lock was held and the server answered", failed.Load())
				}
				e.Unlock(rival)
				if stream(2 * time.Second); acquired.Load() == 0 {
					e.Error("nobody got the lock, although it was free for two seconds")
				}
			})
		})
	}
}

// If the server answers quickly, a waiter keeps its place, even after errors and with little time
// left.
func TestLocalOrderSurvivesOutage(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a", distlock.WithTTL(time.Minute))
		e.Unlock(e.Lock(l, "n"))
		outage := e.Inject(memserver.Fault{Locker: "a", Kind: memserver.FailBefore, Times: -1})
		e.LockInBackground(bg, l, "n", distlock.WithWait(8*time.Second))
		second := e.LockInBackground(bg, l, "n", distlock.WithWait(12*time.Second))
		e.LockInBackground(bg, l, "n")
		time.Sleep(9 * time.Second)
		outage.Remove()
		e.Is((<-second).Err, nil)
	})
}

// A socket with the deadline of a context can time out just before the context does.
func TestTimeoutAtEndOfWaitIsNoServerError(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["poll without notifications"], func(e *env) {
		e.Lock(e.Locker("rival"), "n")
		d := &timingOut{Driver: e.Driver("a")}
		l, err := distlock.New(d, distlock.WithTTL(ttl))
		e.Is(err, nil)
		defer l.Close()
		for range 50 { // timers that are due together fire in any order
			d.answered.Store(false)
			e.Is(tryBriefly(l), nil)
		}
	})
}

// timingOut is a driver whose calls of Acquire, after the first, fail at their deadline.
type timingOut struct {
	driver.Driver
	answered atomic.Bool
}

func (d *timingOut) Capabilities() driver.Capabilities {
	c := d.Driver.Capabilities()
	c.Prompt = true
	return c
}

func (d *timingOut) NewLock(r driver.Request) driver.Lock {
	return timingOutLock{d.Driver.NewLock(r), d}
}

type timingOutLock struct {
	driver.Lock
	d *timingOut
}

func (l timingOutLock) Acquire(ctx context.Context) (uint64, error) {
	number, err := l.Lock.Acquire(ctx)
	if l.d.answered.Swap(true) {
		deadline, _ := ctx.Deadline()
		time.Sleep(time.Until(deadline))
		return 0, os.ErrDeadlineExceeded
	}
	return number, err
}

// The refusal is on its way when the lock is released, so it is wrong for a call that begins then.
func TestRefusalAnswersOnlyEarlierTryLocks(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l, rival := e.Locker("a"), e.Lock(e.Locker("rival"), "n")
		slow := e.Inject(memserver.Fault{Op: memserver.Acquire, Locker: "a", Kind: memserver.SlowReply, Delay: soon, Times: -1})
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				_, err := l.TryLock(bg, "n")
				e.Is(err, distlock.ErrHeld)
			})
		}
		time.Sleep(soon + soon/2)
		e.Unlock(rival)
		_, err := l.TryLock(bg, "n")
		e.Is(err, nil)
		if wg.Wait(); slow.Hits() != 3 {
			e.Errorf("%d requests, want one for the first call, one for the next nine, and one for the last", slow.Hits())
		}
	})
}

// Waiters without a timeout keep their places, or soon get them back, while others are passed over.
func TestOverloadStarvesNoPatientWaiter(t *testing.T) {
	coretest.Each(t, func(e *env) {
		const patience = 10 * soon
		l := e.Locker("a")
		work := func(ctx context.Context, _ *distlock.Lock) error {
			time.Sleep(soon)
			return ctx.Err()
		}
		var wg sync.WaitGroup
		defer wg.Wait()
		for i := range 300 {
			ctx, cancel := context.WithCancel(bg)
			time.AfterFunc(patience, cancel)
			wg.Go(func() { _ = distlock.Do(ctx, l, "n", work) })
			if patient := map[int]context.Context{100: bg, 101: e.Context()}[i]; patient != nil {
				wg.Go(func() {
					defer e.Took(time.Now(), 0, 3*patience)
					e.Is(distlock.Do(patient, l, "n", work), nil)
				})
			}
			time.Sleep(soon / 3)
		}
	})
}

func TestOrderIsStrictAgainAfterAnOverload(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l, rival := e.Locker("a"), e.Lock(e.Locker("rival"), "n")
		slow := e.Inject(memserver.Fault{Locker: "a", Kind: memserver.SlowReply, Delay: 2 * soon, Times: -1})
		for range 100 {
			e.LockInBackground(bg, l, "n", distlock.WithWait(time.Second))
			time.Sleep(soon)
		}
		slow.Remove()
		first := e.LockInBackground(bg, l, "n")
		time.Sleep(2 * time.Minute)
		e.Unlock(rival)
		lk := (<-first).Lock
		second := e.LockInBackground(bg, l, "n", distlock.WithWait(soon))
		e.LockInBackground(bg, l, "n")
		e.Unlock(lk)
		e.Is((<-second).Err, nil)
	})
}

// slowToGiveUp is a driver whose OpenSession returns a little after its context ends.
type slowToGiveUp struct{ driver.SessionDriver }

func (slowToGiveUp) OpenSession(ctx context.Context, _ time.Duration) (driver.Session, driver.Expiry, error) {
	<-ctx.Done()
	time.Sleep(10 * time.Millisecond)
	return nil, driver.Expiry{}, ctx.Err()
}
