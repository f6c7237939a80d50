package distlock_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/memserver"
)

// longestPause is that between two tries of Repeat or Lead.
const longestPause = 30 * time.Second

type driverKey struct{}

func init() {
	distlock.Register("given", func(ctx context.Context, _ driver.Config) (driver.Driver, error) {
		return ctx.Value(driverKey{}).(driver.Driver), nil
	})
}

// withPasswordFile returns a Client called "a" whose URL has a password_file.
func (e *env) withPasswordFile(opts ...distlock.Option) *distlock.Client {
	file := filepath.Join(e.TempDir(), "password")
	e.is(os.WriteFile(file, []byte("secret"), 0o600), nil)
	return e.openGiven("given://app@host/?password_file="+file, opts...)
}

func (e *env) openGiven(url string, opts ...distlock.Option) *distlock.Client {
	c, err := distlock.Open(context.WithValue(bg, driverKey{}, e.driver("a")), url, append(opts, distlock.WithTTL(ttl))...)
	if err != nil {
		e.Fatal(err)
	}
	e.Cleanup(func() { _ = c.Close() })
	return c
}

// standFor calls Lead in a goroutine. A leader stays one as long as it can.
func standFor(ctx context.Context, l distlock.Locker, name string) <-chan error {
	done := make(chan error, 1)
	go func() {
		done <- distlock.Lead(ctx, l, name, func(ctx context.Context, _ *distlock.Lock) error {
			<-ctx.Done()
			return nil
		})
	}()
	synctest.Wait()
	return done
}

func (e *env) goesOn(done <-chan error, d time.Duration) {
	e.Helper()
	select {
	case err := <-done:
		e.Fatalf("has returned: %v", err)
	case <-time.After(d):
	}
}

// textOnly is a Locker that keeps only the text of errors.
type textOnly struct{ distlock.Locker }

func (l textOnly) Lock(ctx context.Context, name string, opts ...distlock.LockOption) (*distlock.Lock, error) {
	lock, err := l.Locker.Lock(ctx, name, opts...)
	if err != nil {
		return nil, errors.New(err.Error())
	}
	return lock, nil
}

func TestLeadOutlastsLateFile(t *testing.T) {
	each(t, func(e *env) {
		var seen events
		holder := e.lock(e.locker("holder"), "ns/n")
		done := standFor(e.Context(), textOnly{distlock.Namespaced(e.withPasswordFile(distlock.WithObserver(seen.observe)), "ns")}, "n")
		for terms := 1; terms <= 2; terms++ { // as a standby that has never led, and then as the leader
			refusal := e.refuseLogins()
			e.goesOn(done, 5*time.Minute)
			_ = holder.Unlock()
			refusal.Remove()
			e.goesOn(done, longestPause+soon)
			if n := len(seen.of(distlock.EventStarted)); n != terms {
				e.Fatalf("has led %d times, want %d", n, terms)
			}
		}
	})
}

func TestRepeatOutlastsLateFile(t *testing.T) {
	each(t, func(e *env) {
		var runs atomic.Int64
		l, done := e.withPasswordFile(), make(chan error, 1)
		go func() {
			done <- distlock.Repeat(e.Context(), l, "n", distlock.Every(time.Minute), func(context.Context, *distlock.Lock, time.Time) error {
				runs.Add(1)
				return nil
			})
		}()
		e.goesOn(done, 70*time.Second)
		refusal := e.refuseLogins()
		e.goesOn(done, 5*time.Minute)
		refusal.Remove()
		if e.goesOn(done, longestPause+soon); runs.Load() != 2 {
			e.Errorf("%d runs, want one before the refusals and one after them", runs.Load())
		}
	})
}

func TestLeadReturnsIfWaitingCannotHelp(t *testing.T) {
	each(t, func(e *env) {
		ctx, cancel := context.WithTimeout(bg, time.Minute)
		defer cancel()
		file, fixed := e.withPasswordFile(), e.openGiven("given://app:secret@host")
		e.is(fixed.Ping(bg), nil)
		refusal := e.refuseLogins()
		e.is(<-standFor(ctx, file, "n"), errPassword) // it was never accepted
		e.is(<-standFor(ctx, fixed, "n"), errPassword)
		refusal.Remove()

		e.is(file.Ping(bg), nil)
		forbidden := &driver.PermanentError{Err: errors.New("no permission")}
		e.inject(memserver.Fault{Times: -1, Kind: memserver.FailBefore, Err: forbidden})
		e.is(<-standFor(ctx, file, "n"), forbidden)
	})
}

func TestOtherCallsGiveUpBesideLead(t *testing.T) {
	each(t, func(e *env) {
		l := e.withPasswordFile()
		e.is(l.Ping(bg), nil)
		e.refuseLogins()
		done, start := standFor(e.Context(), l, "n"), time.Now()
		e.is(distlock.Do(bg, l, "n", e.never), errPassword)
		_, err := distlock.Once(bg, l, "n", time.Hour, e.never)
		e.is(err, errPassword)
		e.took(start, 2*ttl, 3*ttl)
		e.goesOn(done, time.Minute)
	})
}

func TestRefusedLeadEndsAtOnce(t *testing.T) {
	each(t, func(e *env) {
		ctx, cancel := context.WithCancel(bg)
		defer cancel()
		l := e.withPasswordFile()
		canceled, closed := standFor(ctx, l, "m"), standFor(bg, l, "n")
		e.refuseLogins()
		e.goesOn(closed, 5*time.Minute)
		start := time.Now()
		cancel()
		e.is(<-canceled, nil)
		e.is(l.Close(), nil)
		e.is(<-closed, distlock.ErrClosed)
		e.took(start, 0, 0)
	})
}

func TestStandbyForgetsRefusals(t *testing.T) {
	bubble(t, kinds["poll without notifications"], func(e *env) {
		e.lock(e.locker("holder"), "n")
		done := standFor(e.Context(), e.withPasswordFile(), "n")
		for range 2 {
			refusal := e.refuseLogins()
			if e.goesOn(done, 5*time.Second); refusal.Hits() < 3 {
				e.Errorf("%d tries in the first 5 s, want at least 3", refusal.Hits())
			}
			e.goesOn(done, 5*time.Minute)
			refusal.Remove()
			e.goesOn(done, longestPause+soon)
		}
	})
}

func TestRefusedFleetSparesTheServer(t *testing.T) {
	slow(t)
	oneThread(t)
	const clients, minutes = 200, 2
	for _, name := range []string{"poll", "shared"} {
		bubble(t, kinds[name], func(e *env) {
			var seen events
			for i := range clients {
				standFor(e.Context(), e.withPasswordFile(distlock.WithObserver(seen.observe)), fmt.Sprint(i%10))
			}
			refusal := e.refuseLogins()
			time.Sleep(time.Minute)
			first, peak := refusal.Hits(), 0
			for range 60 * minutes {
				before := refusal.Hits()
				time.Sleep(time.Second)
				peak = max(peak, refusal.Hits()-before)
			}
			rate := float64(refusal.Hits()-first) / clients / minutes
			e.Logf("%s: %d refusals for each Client in the first minute, then %.1f a minute; at most %d in a second for all", name, first/clients, rate, peak)
			if rate < 2 || rate > 4 || peak > clients/4 {
				e.Errorf("want 2 to 4 a minute, and at most %d in a second", clients/4)
			}
			if slices.ContainsFunc(seen.of(distlock.EventFailed), func(ev distlock.Event) bool { return ev.Level() != slog.LevelError }) {
				e.Error("a refusal is not logged as an error")
			}
			refusal.Remove()
			time.Sleep(longestPause + soon)
			if n := len(seen.of(distlock.EventStarted)); n != 20 {
				e.Errorf("%d leaders, want 10 before the refusals and 10 after them", n)
			}
		})
	}
}
