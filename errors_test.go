package distlock_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/memserver"
)

func TestErrorTexts(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		l, rival := e.locker("a"), e.locker("b")
		lk := e.lock(l, "n")
		ctx, cancel := context.WithTimeout(bg, time.Second)
		defer cancel()
		_, err := rival.Lock(ctx, "n")
		_, err2 := l.Lock(lk.Context(bg), "n")
		e.inject(memserver.Fault{Op: memserver.Acquire, Kind: memserver.HangRequest})
		_, err3 := rival.TryLock(bg, "m")
		for _, c := range []struct {
			err  error
			want string
		}{
			{err, `memory lock "n": context deadline exceeded while waiting: distlock: lock is held`},
			{err2, `memory lock "n": distlock: context already holds this lock`},
			{err3, `memory trylock "m": context deadline exceeded`},
			{&distlock.LostError{Name: "n", Reason: distlock.ReasonClosed}, `distlock: lock "n" lost: closed`},
			{&distlock.LostError{Name: "n", Reason: distlock.ReasonMaxHold, Err: errors.New("boom")}, `distlock: lock "n" lost: max hold: boom`},
			{&distlock.LostError{Name: "n", Reason: 9}, `distlock: lock "n" lost: reason 9`},
		} {
			if c.err == nil || !strings.HasPrefix(c.err.Error(), c.want) {
				e.Errorf("%v\nwant %s", c.err, c.want)
			}
		}
		for kind, want := range map[distlock.EventKind]string{
			distlock.EventWaiting: "waiting", distlock.EventAcquired: "acquired", distlock.EventFailed: "failed", distlock.EventRenewed: "renewed",
			distlock.EventLost: "lost", distlock.EventReleased: "released", distlock.EventWarning: "warning", 99: "event 99",
		} {
			if kind.String() != want {
				e.Errorf("%v, want %s", kind, want)
			}
		}
	})
}

func TestOversizedNameIsShortened(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		var log strings.Builder
		var ev events
		l := e.locker("a", distlock.WithObserver(ev.observe),
			distlock.WithLogger(slog.New(slog.NewJSONHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))))
		name := "start" + strings.Repeat("ü", 1<<19)
		_, lock := l.Lock(bg, name)
		_, inspect := l.Inspect(bg, name)
		_, namespaced := distlock.Namespaced(l, "ns").TryLock(bg, name)
		for _, text := range []string{
			lock.Error(), inspect.Error(), namespaced.Error(), l.ForceUnlock(bg, name, 32).Error(),
			distlock.Do(bg, l, name, nil).Error(), log.String(), ev.of(distlock.EventFailed)[0].Name,
		} {
			if len(text) > 1000 || !strings.Contains(text, "startüü") || !strings.Contains(text, "ü...") {
				e.Errorf("%d bytes, want the start of the name: %.200s", len(text), text)
			}
		}
		longest := strings.Repeat("n", 512)
		e.lock(l, longest)
		if _, err := l.TryLock(bg, longest); !strings.Contains(err.Error(), longest) {
			e.Errorf("%v, want the whole of a valid name", err)
		}
	})
}

func TestOversizedMetadataIsShortened(t *testing.T) {
	if text := (&driver.HeldError{Metadata: strings.Repeat("m", 1<<20)}).Error(); len(text) > 1100 {
		t.Errorf("the error has %d bytes", len(text))
	}
}

// An uncheckedDriver's Check fails when its context ends, with an error of the driver's own type.
type uncheckedDriver struct{ idleDriver }

func (*uncheckedDriver) Check(ctx context.Context) error {
	<-ctx.Done()
	return &net.OpError{Op: "read", Err: ctx.Err()}
}

func TestErrorOfDriverIsFoundAfterTheWaitHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := distlock.New(&uncheckedDriver{}, distlock.WithLogger(slog.New(slog.DiscardHandler)))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		for _, call := range []func(context.Context, string, ...distlock.LockOption) (*distlock.Lock, error){c.Lock, c.TryLock} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := call(ctx, "n")
			cancel()
			if _, ok := errors.AsType[*net.OpError](err); !ok || errors.Is(err, context.Canceled) || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%v: has the driver's type: %t; want that, and only the caller's context error", err, ok)
			}
		}
	})
}
