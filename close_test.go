package distlock_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/test/coretest"
)

const (
	usualTTL = 30 * time.Second
	stopTime = 5 * time.Second
)

type work = func(context.Context, *distlock.Lock) error

// scopes are the ways to run a function under the lock "n".
var scopes = map[string]func(distlock.Locker, work){
	"Do":    func(l distlock.Locker, fn work) { _ = distlock.Do(bg, l, "n", fn) },
	"TryDo": func(l distlock.Locker, fn work) { _, _ = distlock.TryDo(bg, l, "n", fn) },
	"Once":  func(l distlock.Locker, fn work) { _, _ = distlock.Once(bg, l, "n", time.Hour, fn) },
	"Lead":  func(l distlock.Locker, fn work) { _ = distlock.Lead(bg, l, "n", fn) },
	"DoAll": func(l distlock.Locker, fn work) {
		_ = distlock.DoAll(bg, l, []string{"n", "m"}, func(ctx context.Context, locks []*distlock.Lock) error { return fn(ctx, locks[0]) })
	},
	"Repeat": func(l distlock.Locker, fn work) {
		_ = distlock.Repeat(bg, l, "n", distlock.Every(time.Second), func(ctx context.Context, lock *distlock.Lock, _ time.Time) error { return fn(ctx, lock) })
	},
	"Do inside Lock": func(l distlock.Locker, fn work) {
		lock, _ := l.Lock(bg, "n") // is never unlocked
		_ = distlock.Do(lock.Context(bg), l, "n", fn, distlock.Reentrant())
	},
}

// startWork returns when a function is running under scope. That needs stopsIn after its context has ended.
func startWork(e *env, l distlock.Locker, scope func(distlock.Locker, work), stopsIn time.Duration) {
	var running sync.WaitGroup
	e.Cleanup(running.Wait)
	began := make(chan struct{})
	running.Go(func() {
		scope(l, func(ctx context.Context, _ *distlock.Lock) error {
			close(began)
			<-ctx.Done()
			time.Sleep(stopsIn)
			return nil
		})
	})
	<-began
}

func TestCloseWaitsForWork(t *testing.T) {
	for name, scope := range scopes {
		t.Run(name, func(t *testing.T) {
			coretest.Each(t, func(e *env) {
				const stopsIn = stopTime - 500*time.Millisecond // longer than the safety margin
				var events coretest.Events
				l := e.Locker("a", distlock.WithTTL(usualTTL), distlock.WithObserver(events.Observe))
				startWork(e, l, scope, stopsIn)
				began := time.Now()
				go l.Close()
				e.Lock(e.Locker("rival"), "n")
				e.Took(began, stopsIn, stopsIn+time.Second)
				e.Is(l.Close(), nil)
				if overruns := events.Of(distlock.EventOverrun); len(overruns) > 0 {
					e.Errorf("work that keeps its lock is reported: %v", overruns)
				}
				for _, lost := range events.Of(distlock.EventLost) {
					if lost.Level() != slog.LevelInfo {
						e.Errorf("an orderly shutdown is logged as %v", lost.Level())
					}
				}
			})
		})
	}
}

func TestCloseWaitsNoLongerThanTheWork(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a", distlock.WithTTL(usualTTL))
		startWork(e, l, scopes["Do"], soon)
		began := time.Now()
		e.Is(l.Close(), nil)
		e.Took(began, soon, 2*soon)
		e.Free()
	})
}

func TestCloseWaitsForALongerMargin(t *testing.T) {
	coretest.Each(t, func(e *env) {
		l := e.Locker("a", distlock.WithTTL(usualTTL), distlock.WithSafetyMargin(8*time.Second))
		startWork(e, l, scopes["Do"], 7*time.Second)
		e.Is(l.Close(), nil)
		e.Free()
	})
}

func TestCloseInsideItsOwnWork(t *testing.T) {
	coretest.Each(t, func(e *env) {
		var events coretest.Events
		l, rival := e.Locker("a", distlock.WithTTL(usualTTL), distlock.WithObserver(events.Observe)), e.Locker("rival")
		began := time.Now()
		e.Lock(l, "bare")
		e.Is(distlock.Do(bg, l, "n", func(context.Context, *distlock.Lock) error {
			err := l.Close()
			e.Took(began, stopTime, stopTime+soon)
			if err == nil || !strings.Contains(err.Error(), `leaves ["n"] to expire`) || errors.Is(err, distlock.ErrUnavailable) {
				e.Errorf("Close: %v", err)
			}
			return nil
		}), distlock.ErrLost)
		if warnings := events.Of(distlock.EventWarning); len(warnings) != 1 {
			e.Errorf("the warnings are %v, want one for the lock that is left", warnings)
		}
		_, err := rival.TryLock(bg, "bare")
		e.Is(err, nil)
		e.Lock(rival, "n")
		e.Took(began, usualTTL, usualTTL+time.Second)
	})
}

// Close has seen no function under the lock, so it releases that after the safety margin.
func TestNoWorkBeginsAfterClose(t *testing.T) {
	for _, name := range []string{"Do", "TryDo", "DoAll", "Once", "Lead"} {
		coretest.Bubble(t, coretest.Kinds["queue"], func(e *env) {
			var l *distlock.Client
			l = e.Locker("a", distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
				if ev.Kind == distlock.EventAcquired && ev.Name == "n" {
					go l.Close()
					synctest.Wait()
				}
			}))
			scopes[name](l, e.Never)
			e.Is(l.Close(), nil)
			e.Free()
		})
	}
}
