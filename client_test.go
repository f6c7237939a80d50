package distlock_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/memserver"
)

func TestCloseReleasesHeldLocks(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		lk, other := e.lock(l, "n"), e.lock(l, "other")
		closed := make(chan error)
		go func() { closed <- l.Close() }()
		e.lost(lk, 0, distlock.ReasonClosed)
		e.lost(other, 0, distlock.ReasonClosed)
		e.is(<-closed, nil)
		if left := e.s.Leftovers(); len(left) > 0 {
			e.Errorf("left at the Store: %q", left)
		}
		e.is(lk.Unlock(), distlock.ErrLost)
		e.is(lk.Renew(bg), distlock.ErrLost)
	})
}

func TestCloseEndsWaitsWithErrClosed(t *testing.T) {
	each(t, func(e *env) {
		holder := e.lock(e.locker("holder"), "n")
		l := e.locker("a")
		atServer := e.lockInBackground(bg, l, "n")
		inMemory := e.lockInBackground(bg, l, "n")
		start := time.Now()
		e.is(l.Close(), nil)
		for _, waits := range []<-chan result{atServer, inMemory} {
			err := (<-waits).err
			e.is(err, distlock.ErrClosed)
			e.isNot(err, context.Canceled)
		}
		e.took(start, 0, soon)
		if w := e.s.Inspect("n").Waiters; len(w) != 0 {
			e.Errorf("%d waiters left in the queue", len(w))
		}
		e.held(holder)
	})
}

func TestClosedClientReturnsErrClosed(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		e.unlock(e.lock(l, "n"))
		e.is(l.Close(), nil)
		n := e.s.Requests()
		_, err := l.Lock(bg, "n")
		e.is(err, distlock.ErrClosed)
		_, err = l.TryLock(bg, "n")
		e.is(err, distlock.ErrClosed)
		e.is(l.Close(), nil)
		time.Sleep(3 * ttl)
		if got := e.s.Requests(); got != n {
			e.Errorf("%d requests after Close", got-n)
		}
	})
}

func TestCloseWaitsForAcquiresInFlight(t *testing.T) {
	for _, kind := range []memserver.Kind{memserver.SlowReply, memserver.HangReply} {
		each(t, func(e *env) {
			l := e.locker("a")
			f := e.inject(memserver.Fault{Op: memserver.Acquire, Kind: kind, Delay: ttl / 10})
			errs := make(chan error, 1)
			go func() { _, err := l.TryLock(bg, "n"); errs <- err }()
			<-f.Reached()
			synctest.Wait()
			e.is(l.Close(), nil)
			e.is(<-errs, distlock.ErrClosed)
			if left := e.s.Leftovers(); len(left) > 0 {
				e.Errorf("left at the Store: %q", left)
			}
		})
	}
}

func TestCloseReturnsAfterReleaseTimeout(t *testing.T) {
	for _, kind := range []memserver.Kind{memserver.HangRequest, memserver.FailBefore} {
		each(t, func(e *env) {
			l := e.locker("a", distlock.WithReleaseTimeout(time.Second))
			lk := e.lock(l, "n")
			e.inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: kind})
			e.inject(memserver.Fault{Op: memserver.End, Times: -1, Kind: kind})
			start := time.Now()
			if err := l.Close(); err == nil {
				e.Error("Close returned nil, but the release is not confirmed")
			}
			e.took(start, 0, time.Second+soon)
			e.is(lk.Err(), distlock.ErrLost)
			n := e.s.Requests()
			time.Sleep(ttl + soon) // the lock expires
			if left := e.s.Leftovers(); len(left) > 0 {
				e.Errorf("left at the Store: %q", left)
			}
			if e.s.Requests() != n {
				e.Error("requests were sent after Close")
			}
		})
	}
}

// A closed driver no longer knows its sessions, but the server may still keep their locks.
func TestUnlockAfterCloseIsNotErrNotHeld(t *testing.T) {
	where(t, shared, func(e *env) {
		l := e.locker("a", shortReleaseTimeout())
		lk := e.lock(l, "n")
		e.inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.FailBefore})
		e.inject(memserver.Fault{Op: memserver.End, Times: -1, Kind: memserver.SlowRequest, Delay: ttl})
		e.is(lk.Unlock(), memserver.ErrInjected)
		errs := make(chan error)
		go func() { errs <- lk.Unlock() }()
		if err := l.Close(); err == nil {
			e.Error("Close returned nil, but the release is not confirmed")
		}
		for _, err := range []error{<-errs, lk.Unlock()} {
			if err == nil {
				e.Error("Unlock returned nil, but the release is not confirmed")
			}
			e.isNot(err, distlock.ErrNotHeld)
		}
	})
}

// releases is a driver that counts the calls of Release and never confirms one.
type releases struct {
	driver.Driver
	asked atomic.Int32
}

type unreleased struct {
	driver.Lock
	r *releases
}

func (r *releases) NewLock(req driver.Request) driver.Lock {
	return unreleased{r.Driver.NewLock(req), r}
}

func (u unreleased) Release(ctx context.Context) error {
	u.r.asked.Add(1)
	<-ctx.Done()
	return ctx.Err()
}

func TestCloseStopsReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, err := memserver.NewDriver(memserver.NewStore(), nil)
		if err != nil {
			t.Fatal(err)
		}
		r := &releases{Driver: d}
		l, err := distlock.New(r, distlock.WithReleaseTimeout(time.Second))
		if err != nil {
			t.Fatal(err)
		}
		const locks = 1000 // more than the number of concurrent releases
		for i := range locks {
			if _, err := l.TryLock(bg, fmt.Sprint("lock-", i)); err != nil {
				t.Fatal(err)
			}
		}
		if err := l.Close(); err == nil {
			t.Error("Close returned nil, but the releases are not confirmed")
		}
		asked := r.asked.Load()
		synctest.Wait()
		if now := r.asked.Load(); now != asked || now >= locks {
			t.Errorf("%d releases were sent before Close returned, and %d in total, of %d locks", asked, now, locks)
		}
	})
}

func TestCloseWithLongestReleaseTimeout(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a", distlock.WithReleaseTimeout(math.MaxInt64))
		e.lock(l, "n")
		e.inject(memserver.Fault{Op: memserver.Release, Times: 1, Kind: memserver.SlowRequest, Delay: ttl / 2})
		e.is(l.Close(), nil)
		if left := e.s.Leftovers(); len(left) > 0 {
			e.Errorf("left at the Store: %q", left)
		}
	})
}

func TestCloseErrorNamesUnconfirmedLocks(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a", distlock.WithReleaseTimeout(time.Second))
		for i := range 100 {
			e.lock(l, fmt.Sprint("lock-", i))
		}
		e.inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.FailBefore})
		e.inject(memserver.Fault{Op: memserver.End, Times: -1, Kind: memserver.FailBefore})
		err := l.Close()
		if err == nil || len(err.Error()) > 1000 || !strings.Contains(err.Error(), "100 locks") || !strings.Contains(err.Error(), `"lock-0"`) {
			e.Errorf("Close: %v", err)
		}
	})
}

// Only 64 releases run at a time. The next one must start as soon as one ends. Waiting
// releases must not poll: with tens of thousands of them, polling every 10 ms froze the
// Client.
func TestCloseReleasesManyLocksWithoutPauses(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		const locks, atOnce, answer = 1000, 64, 10 * time.Millisecond
		for i := range locks {
			e.lock(l, fmt.Sprint("lock-", i))
		}
		e.inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.SlowRequest, Delay: answer})
		start := time.Now()
		e.is(l.Close(), nil)
		if e.o.Sessions { // one request ends the session and all its locks
			e.took(start, margin, margin)
		} else {
			e.took(start, margin+locks/atOnce*answer, margin+2*locks/atOnce*answer)
		}
		e.free()
	})
}

// This test runs in real time: in virtual time, Close tells all holders at the same instant.
func TestCloseEndsLargeSessionWithOneRequest(t *testing.T) {
	s := memserver.NewStore()
	c, err := memserver.New(s, &memserver.Options{Sessions: true}, distlock.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for i := range 5000 {
		if _, err := c.Lock(t.Context(), fmt.Sprint("lock-", i)); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if n := s.Requests(memserver.Release, memserver.End); n != 1 {
		t.Errorf("Close sent %d requests, want 1", n)
	}
}

func TestCloseWithoutServerStopsRenewals(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		e.lock(l, "n")
		heal := e.s.Partition("a")
		_ = l.Close()
		heal()
		n := e.s.Requests()
		time.Sleep(ttl)
		if left := e.s.Leftovers(); len(left) > 0 || e.s.Requests() != n {
			e.Errorf("left at the Store: %q", left)
		}
	})
}

func TestCloseOfUnusedClientSendsNothing(t *testing.T) {
	each(t, func(e *env) {
		e.is(e.locker("a").Close(), nil)
		if n := e.s.Requests(); n != 0 {
			e.Errorf("%d requests, want 0", n)
		}
	})
}

func TestConcurrentClose(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		lk := e.lock(l, "n")
		done := make(chan error, 10)
		for range 9 {
			go func() { done <- l.Close() }()
		}
		go func() { _ = lk.Unlock(); done <- nil }()
		for range 10 {
			e.is(<-done, nil)
		}
		e.free()
	})
}

func TestInspectAndForceUnlock(t *testing.T) {
	each(t, func(e *env) {
		a, b := e.locker("a"), e.locker("b")
		lk := e.lock(a, "n", distlock.WithMetadata("web-1"))
		info, err := b.Inspect(bg, "n")
		want := distlock.Info{Held: true, Token: lk.Token(), Metadata: "web-1", Requested: time.Now()}
		if err != nil || info != want {
			e.Errorf("Inspect: %+v, %v, want %+v", info, err, want)
		}
		e.is(b.ForceUnlock(bg, "n", info.Token+1<<5), distlock.ErrNotHeld)
		e.held(lk)
		e.is(b.ForceUnlock(bg, "n", 0), distlock.ErrNotHeld) // as Inspect returns it for a free lock
		e.is(b.ForceUnlock(bg, "n", info.Token), nil)
		e.lost(lk, ttl/3, distlock.ReasonRevoked)
		if info, err := a.Inspect(bg, "n"); err != nil || info != (distlock.Info{}) {
			e.Errorf("Inspect of a free lock: %+v, %v", info, err)
		}
	})
}

func TestInspectFails(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		l := e.locker("a")
		e.is(l.ForceUnlock(bg, "", 32), distlock.ErrInvalid)
		_, err := l.Inspect(bg, "")
		e.is(err, distlock.ErrInvalid)
		if n := e.s.Requests(); n != 0 {
			e.Errorf("%d requests for bad arguments", n)
		}

		e.inject(memserver.Fault{Op: memserver.Inspect, Kind: memserver.HangRequest})
		start := time.Now()
		_, err = l.Inspect(bg, "n")
		e.is(err, context.DeadlineExceeded)
		e.took(start, 5*time.Second, 5*time.Second+soon)

		e.inject(memserver.Fault{Op: memserver.Inspect, Kind: memserver.HangRequest})
		time.AfterFunc(time.Second, func() { _ = l.Close() })
		_, err = l.Inspect(bg, "n")
		e.is(err, distlock.ErrClosed)
		_, err = l.Inspect(bg, "n")
		e.is(err, distlock.ErrClosed)
	})
}

func TestInspectNeedsAnInspector(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		l, err := distlock.New(struct{ driver.Driver }{e.driver("a")})
		e.is(err, nil)
		defer l.Close()
		_, err = l.Inspect(bg, "n")
		e.is(err, distlock.ErrUnsupported)
		e.is(l.ForceUnlock(bg, "n", 32), distlock.ErrUnsupported)
	})
}

// warner is a driver that warns during Check, and later.
type warner struct {
	driver.Driver
	warn func(error)
}

func (d *warner) OnWarning(warn func(error)) { d.warn = warn }

func (d *warner) Check(ctx context.Context) error {
	d.warn(errors.New("maxmemory-policy is allkeys-lru"))
	return d.Driver.Check(ctx)
}

func TestDriverWarningsReachObserver(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		var seen events
		d := &warner{Driver: e.driver("a")}
		l, err := distlock.New(d, distlock.WithObserver(seen.observe))
		e.is(err, nil)
		defer l.Close()
		e.lock(l, "n")
		d.warn(errors.New("node 2 cannot be used"))
		if got := seen.of(distlock.EventWarning); len(got) != 2 || got[0].Err.Error() != "maxmemory-policy is allkeys-lru" || got[1].Backend != "memory" {
			e.Errorf("warnings: %+v", got)
		}
	})
}

func TestCloseWhileFormerHolderStops(t *testing.T) {
	for name, opts := range map[string][]distlock.Option{
		"default margin": {distlock.WithReleaseTimeout(300 * time.Millisecond)},
		"long margin":    {distlock.WithSafetyMargin(10 * time.Second)},
	} {
		t.Run(name, func(t *testing.T) {
			each(t, func(e *env) {
				l := e.locker("a", append(opts, distlock.WithTTL(30*time.Second))...)
				lk := e.lock(l, "n")
				f := e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore})
				<-lk.Lost()
				f.Remove() // the server works again
				e.is(l.Close(), nil)
				if err := l.Close(); err != nil {
					e.Error(err)
				}
				for _, left := range e.s.Leftovers() {
					e.Errorf("left after Close: %s", left)
				}
			})
		})
	}
}

// The second call learns that the holder no longer has the lock, since the first one has
// taken it away. The holder must learn that, too.
func TestForceUnlockAfterLostReply(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		lk := e.lock(l, "n")
		e.inject(memserver.Fault{Op: memserver.Remove, Kind: memserver.LoseReply})
		e.is(l.ForceUnlock(bg, "n", lk.Token()), memserver.ErrInjected)
		e.is(l.ForceUnlock(bg, "n", lk.Token()), distlock.ErrNotHeld)
		synctest.Wait()
		e.is(lk.Err(), distlock.ErrLost)
	})
}

func TestCloseErrorNamesRunningRelease(t *testing.T) {
	where(t, ownTTL, func(e *env) {
		l := e.locker("a", distlock.WithReleaseTimeout(time.Second))
		lk := e.lock(l, "n")
		e.inject(memserver.Fault{Op: memserver.Release, Times: -1, Kind: memserver.HangReply})
		unlocked := make(chan error)
		go func() { unlocked <- lk.Unlock() }()
		synctest.Wait()
		if err := l.Close(); err == nil || !strings.Contains(err.Error(), `release of ["n"] not confirmed`) {
			e.Errorf("Close: %v", err)
		}
		e.is(<-unlocked, distlock.ErrClosed)
	})
}

// Close runs at the same moment of virtual time as the calls, so it meets them at any step.
func TestCloseMissesNoLock(t *testing.T) {
	each(t, func(e *env) {
		for range 30 {
			l := e.locker("a", distlock.WithHandOff(time.Second))
			e.unlock(e.lock(l, "warm"))
			var kept [8]*distlock.Lock
			var wg sync.WaitGroup
			for i := range kept {
				wg.Go(func() {
					if lk, err := l.Lock(bg, fmt.Sprint(i/2)); err == nil {
						_ = lk.Unlock()
					}
					kept[i], _ = l.TryLock(bg, fmt.Sprint("kept-", i))
				})
			}
			for range rand.N(20) {
				runtime.Gosched()
			}
			e.is(l.Close(), nil)
			if left := e.s.Leftovers(); len(left) > 0 {
				e.Fatalf("left after Close: %q", left)
			}
			wg.Wait()
			for _, lk := range kept {
				select {
				case <-lk.Lost():
				default:
					e.Fatalf("%s is not lost after Close", lk.Name())
				}
			}
		}
	})
}

// A silentDriver gets no reply to a Release, but does to the end of a session.
type silentDriver struct{ driver.SessionDriver }

func (d silentDriver) NewLock(r driver.Request) driver.Lock {
	return silentLock{d.SessionDriver.NewLock(r)}
}

type silentLock struct{ driver.Lock }

func (silentLock) Release(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestEndOfSessionConfirmsRunningRelease(t *testing.T) {
	bubble(t, kinds["shared poll"], func(e *env) {
		l, err := distlock.New(silentDriver{e.driver("a").(driver.SessionDriver)})
		e.is(err, nil)
		lk, unlocked, start := e.lock(l, "n"), make(chan error), time.Now()
		go func() { unlocked <- lk.Unlock() }()
		synctest.Wait()
		e.is(l.Close(), nil)
		e.is(<-unlocked, nil)
		e.took(start, 0, soon)
	})
}
