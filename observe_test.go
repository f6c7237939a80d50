package distlock_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/lib/memserver"
)

// The test runs many times, because the event for the end of a wait races with Close.
func TestObserverIsNotCalledAfterClose(t *testing.T) {
	late := 0
	for range 200 {
		bubble(t, kinds["queue"], func(e *env) {
			var closed atomic.Bool
			l := e.locker("a", distlock.WithObserver(func(context.Context, distlock.Event) {
				if closed.Load() {
					late++
				}
			}))
			e.lock(e.locker("holder"), "n")
			waits := e.lockInBackground(bg, l, "n")
			_ = l.Close()
			closed.Store(true)
			<-waits
		})
	}
	if late > 0 {
		t.Errorf("%d events after Close in 200 runs", late)
	}
}

func TestObserverReceivesEveryEvent(t *testing.T) {
	each(t, func(e *env) {
		seen := &events{}
		l := e.locker("a", distlock.WithObserver(seen.observe))
		rival := e.lock(e.locker("rival"), "n")
		waits := e.lockInBackground(bg, l, "n")
		time.Sleep(time.Second)
		if ev := seen.of(distlock.EventWaiting); len(ev) != 1 || ev[0].Name != "n" || ev[0].Backend != "memory" || ev[0].Waits != 1 {
			e.Errorf("waiting: %+v", ev)
		}
		e.unlock(rival)
		lk := (<-waits).lk
		ev := seen.of(distlock.EventAcquired)
		if len(ev) != 1 || ev[0].Token != lk.Token() || ev[0].Waited < time.Second || ev[0].Attempts < 1 || ev[0].Waits != 1 {
			e.Errorf("acquired: %+v", ev)
		}
		e.inject(memserver.Fault{Op: memserver.Renew, Locker: "a", Kind: memserver.FailBefore})
		time.Sleep(ttl)
		renewed, failed := 0, 0
		for _, ev := range seen.of(distlock.EventRenewed) {
			if ev.Err == nil {
				renewed++
			} else if errors.Is(ev.Err, memserver.ErrInjected) {
				failed++
			}
		}
		if renewed < 2 || failed != 1 {
			e.Errorf("%d renewals succeeded and %d failed, want at least 2 and 1", renewed, failed)
		}
		token := lk.Token()
		e.unlock(lk)
		if ev = seen.of(distlock.EventReleased); len(ev) != 1 || ev[0].Token != token || ev[0].Held < ttl || ev[0].Err != nil {
			e.Errorf("released: %+v", ev)
		}
		lost := e.lock(l, "n")
		e.s.Expire("n")
		e.lost(lost, ttl, distlock.ReasonRevoked)
		synctest.Wait() // the event follows after Lost is closed
		if ev = seen.of(distlock.EventLost); len(ev) != 1 || !errors.Is(ev[0].Err, distlock.ErrLost) {
			e.Errorf("lost: %+v", ev)
		}
		e.lock(e.locker("last"), "n")
		_, err := l.TryLock(bg, "n")
		e.is(err, distlock.ErrHeld)
		if ev = seen.of(distlock.EventFailed); len(ev) != 1 || !errors.Is(ev[0].Err, distlock.ErrHeld) {
			e.Errorf("failed: %+v", ev)
		}
	})
}

func TestEveryObserverIsCalled(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		first, second := &events{}, &events{}
		l := e.locker("a", distlock.WithObserver(first.observe), distlock.WithObserver(second.observe))
		e.lock(l, "n")
		for i, seen := range []*events{first, second} {
			if n := len(seen.of(distlock.EventAcquired)); n != 1 {
				e.Errorf("observer %d received %d events, want 1", i, n)
			}
		}
	})
}

// A trace needs to know when the work ended, not when the server confirmed the release.
func TestReleasedEventHasTimeOfUnlock(t *testing.T) {
	each(t, func(e *env) {
		seen := &events{}
		l := e.locker("a", distlock.WithObserver(seen.observe))
		lk := e.lock(l, "n")
		time.Sleep(time.Second)
		e.inject(memserver.Fault{Op: memserver.Release, Times: 3, Kind: memserver.FailBefore})
		before := time.Now()
		e.unlock(lk)
		if time.Since(before) == 0 {
			e.Fatal("Unlock did not have to retry")
		}
		acquired, released := seen.of(distlock.EventAcquired), seen.of(distlock.EventReleased)
		if len(acquired) != 1 || len(released) != 1 {
			e.Fatalf("%d acquired and %d released, want 1 and 1", len(acquired), len(released))
		}
		if !released[0].At.Equal(before) || acquired[0].At.Add(released[0].Held) != released[0].At {
			e.Errorf("acquired at %v, held for %v, released at %v, want %v", acquired[0].At, released[0].Held, released[0].At, before)
		}
	})
}

// An observer that counts calls that wait must see when each of them begins and ends.
func TestCallThatWaitsForHolderAndServer(t *testing.T) {
	each(t, func(e *env) {
		seen := &events{}
		l := e.locker("a", distlock.WithObserver(seen.observe))
		e.lock(e.locker("rival"), "n")
		waits := e.lockInBackground(bg, l, "n", distlock.WithWait(3*ttl))
		time.Sleep(time.Second)
		heal := e.s.Partition("a")
		defer heal()
		<-waits
		waiting, failed := seen.of(distlock.EventWaiting), seen.of(distlock.EventFailed)
		if len(waiting) != 2 || waiting[0].Waits != 1 || waiting[1].Waits != 2 {
			e.Errorf("waiting: %+v", waiting)
		}
		if len(failed) != 1 || failed[0].Waits != 2 || failed[0].Level() != slog.LevelWarn {
			e.Errorf("failed: %+v", failed)
		}
	})
}

func TestObserverMayUseTheLock(t *testing.T) {
	each(t, func(e *env) {
		var lk atomic.Pointer[distlock.Lock]
		var calls atomic.Int64
		l := e.locker("a", distlock.WithObserver(func(context.Context, distlock.Event) {
			calls.Add(1)
			_ = lk.Load().Err() // would block for ever if the Client's mutex were held
		}))
		lk.Store(e.lock(l, "n"))
		time.Sleep(ttl)
		e.unlock(lk.Load())
		if n := calls.Load(); n < 3 {
			e.Errorf("%d calls of the observer, want at least 3", n)
		}
	})
}

// net/http recovers from a panic, so the program goes on.
func TestObserverPanicLeavesNothing(t *testing.T) {
	for _, kind := range []distlock.EventKind{distlock.EventWaiting, distlock.EventAcquired, distlock.EventReleased} {
		for _, holder := range []string{"local", "rival"} {
			t.Run(kind.String()+" behind a "+holder, func(t *testing.T) {
				each(t, func(e *env) {
					type broken struct{}
					l := e.locker("a", distlock.WithHandOff(ttl), distlock.WithObserver(func(ctx context.Context, ev distlock.Event) {
						if ev.Kind == kind && ev.Name == "n" && ctx.Value(broken{}) != nil {
							panic("observer")
						}
					}))
					first := e.lock(map[string]*distlock.Client{"local": l, "rival": e.locker("rival")}[holder], "n")
					time.AfterFunc(soon, func() { e.unlock(first) })
					defer func() {
						if p := recover(); p != "observer" {
							e.Errorf("recovered %v, want the observer's panic", p)
						}
						time.Sleep(2 * soon)
						e.free()
						e.unlock(e.lock(l, "n"))
					}()
					_ = distlock.DoAll(context.WithValue(bg, broken{}, true), l, []string{"m", "n"}, func(context.Context, []*distlock.Lock) error { return nil })
				})
			})
		}
	}
}

// logText is a log that several goroutines can write.
type logText struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func TestWaitForUnreachableServerIsLoggedOnce(t *testing.T) {
	each(t, func(e *env) {
		var out logText
		l := e.locker("a", distlock.WithLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelWarn}))))
		heal := e.s.Partition("a")
		ctx, cancel := context.WithTimeout(bg, 6*ttl)
		defer cancel()
		waits := make(chan error)
		go func() {
			_, err := l.Lock(ctx, "n")
			waits <- err
		}()
		time.Sleep(4 * ttl)
		synctest.Wait()
		if n := strings.Count(out.String(), "waiting for the server"); n != 1 {
			e.Errorf("logged %d times, want 1: %s", n, out.String())
		}
		e.is(<-waits, context.DeadlineExceeded)
		heal()
		if !strings.Contains(out.String(), "distlock: failed") {
			e.Errorf("the failed call was not logged as a warning: %s", out.String())
		}
	})
}

func TestLossesAndFailedRenewalsAreLoggedAsWarnings(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		var out bytes.Buffer
		l := e.locker("a", distlock.WithLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelWarn}))))
		lk := e.lock(l, "quiet")
		e.unlock(lk)
		if out.Len() > 0 {
			e.Errorf("logged: %s", out.String())
		}
		lk = e.lock(l, "loud")
		e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.FailBefore})
		e.lost(lk, ttl, distlock.ReasonExpired)
		_ = l.Close()
		text := out.String()
		for _, want := range []string{"distlock: renewal failed", "distlock: lost", "name=loud", "backend=memory", "injected fault", "level=WARN"} {
			if !strings.Contains(text, want) {
				e.Errorf("no %q in:\n%s", want, text)
			}
		}
	})
}

func TestFailedCallsAreLoggedAsWarningsIfServerFailed(t *testing.T) {
	bubble(t, kinds["poll"], func(e *env) {
		var out bytes.Buffer
		l := e.locker("b", distlock.WithLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelWarn}))))
		e.lock(e.locker("a"), "n")
		_, err := l.Lock(bg, "n", distlock.WithWait(time.Second))
		e.is(err, distlock.ErrHeld)
		_, err = l.Lock(bg, "")
		e.is(err, distlock.ErrInvalid)
		if out.Len() > 0 {
			e.Errorf("logged although the server did not fail: %s", out.String())
		}
		time.AfterFunc(time.Second, func() {
			e.inject(memserver.Fault{Locker: "b", Times: -1, Kind: memserver.FailBefore})
		})
		_, err = l.Lock(bg, "n", distlock.WithWait(ttl))
		e.is(err, distlock.ErrHeld, memserver.ErrInjected)
		if !strings.Contains(out.String(), "distlock: failed") {
			e.Errorf("no warning about the failed call: %s", out.String())
		}
	})
}

func TestDefaultLogger(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		var out bytes.Buffer
		before := slog.Default()
		defer slog.SetDefault(before)
		l := e.locker("a")
		slog.SetDefault(slog.New(slog.NewTextHandler(&out, nil))) // also after New
		e.lock(l, "n")
		e.is(l.Close(), nil)
		if n := strings.Count(out.String(), "msg="); n != 1 {
			e.Errorf("%d records, want the loss: %s", n, out.String())
		}
	})
}

// curious is a log handler that looks at a lock.
type curious struct {
	slog.Handler
	lk atomic.Pointer[distlock.Lock]
}

func (h *curious) Enabled(context.Context, slog.Level) bool { return h.lk.Load().Err() == nil }

func TestLogHandlerMayUseTheLock(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		h := &curious{Handler: slog.DiscardHandler}
		l := e.locker("a", distlock.WithLogger(slog.New(h)))
		h.lk.Store(e.lock(l, "n"))
		e.unlock(e.lock(l, "other")) // would deadlock if the Client's mutex were held
	})
}

func TestBlockedObserverDelaysNoRenewalAndNoLoss(t *testing.T) {
	each(t, func(e *env) {
		resume := make(chan struct{})
		defer close(resume)
		l := e.locker("a", distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
			if ev.Kind == distlock.EventRenewed || ev.Kind == distlock.EventLost {
				<-resume
			}
		}))
		first, second := e.lock(l, "first", distlock.WithMaxHold(ttl)), e.lock(l, "second", distlock.WithMaxHold(3*ttl))
		e.lost(first, ttl, distlock.ReasonMaxHold)
		e.lost(second, 2*ttl, distlock.ReasonMaxHold)
	})
}

// A program may exit right after such a call.
func TestCallThatNoticesALossReportsItBeforeItReturns(t *testing.T) {
	bubble(t, kinds["poll without notifications"], func(e *env) {
		var ev events
		l := e.locker("a", distlock.WithReleaseTimeout(ttl/10), distlock.WithObserver(func(ctx context.Context, event distlock.Event) {
			if event.Kind == distlock.EventLost {
				time.Sleep(ttl / 5)
				ev.observe(ctx, event)
			}
		}))
		reported := func(call string, want int) {
			if n := len(ev.of(distlock.EventLost)); n != want {
				e.Errorf("%d losses were reported when %s returned, want %d", n, call, want)
			}
		}
		e.is(l.ForceUnlock(bg, "forced", e.lock(l, "forced").Token()), nil)
		reported("ForceUnlock", 1)
		e.lock(l, "a")
		e.lock(l, "b")
		e.is(l.Close(), nil)
		reported("Close", 3)
	})
}

func TestObserverMayCloseAfterRelease(t *testing.T) {
	each(t, func(e *env) {
		var l *distlock.Client
		l = e.locker("a", distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
			if ev.Kind == distlock.EventReleased {
				e.is(l.Close(), nil)
			}
		}))
		start := time.Now()
		e.unlock(e.lock(l, "n"))
		e.took(start, 0, soon)
	})
}
