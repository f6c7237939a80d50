package distlock_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/memserver"
)

// allCalls makes each call that needs the server, all at once. It returns their errors by name.
func allCalls(ctx context.Context, l *distlock.Client, held *distlock.Lock) map[string]error {
	calls := map[string]func() error{
		"Lock":        func() error { _, err := l.Lock(ctx, "a"); return err },
		"second Lock": func() error { _, err := l.Lock(ctx, "a"); return err },
		"TryLock":     func() error { _, err := l.TryLock(ctx, "b"); return err },
		"TryDo":       func() error { _, err := distlock.TryDo(ctx, l, "b", succeed); return err },
		"Do":          func() error { return distlock.Do(ctx, l, "c", succeed, distlock.WithWait(time.Second)) },
		"Once":        func() error { _, err := distlock.Once(ctx, l, "d", keep, succeed); return err },
		"DoAll": func() error {
			return distlock.DoAll(ctx, l, []string{"e", "f"}, func(context.Context, []*distlock.Lock) error { return nil })
		},
		"Ping":        func() error { return l.Ping(ctx) },
		"Inspect":     func() error { _, err := l.Inspect(ctx, "g"); return err },
		"ForceUnlock": func() error { return l.ForceUnlock(ctx, "g", 32) },
	}
	if held != nil {
		calls["Renew"] = func() error { return held.Renew(ctx) }
	}
	errs := map[string]error{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for name, call := range calls {
		wg.Go(func() {
			err := call()
			mu.Lock()
			defer mu.Unlock()
			errs[name] = err
		})
	}
	wg.Wait()
	return errs
}

func (e *env) allUnavailable(want bool, errs map[string]error) {
	e.Helper()
	for name, err := range errs {
		if err == nil || errors.Is(err, distlock.ErrUnavailable) != want || errors.Is(err, distlock.ErrHeld) {
			e.Errorf("%s: %v; want an error that matches ErrUnavailable: %t", name, err, want)
		}
	}
}

var outages = map[string]func(*env){
	"refused": func(e *env) { e.inject(memserver.Fault{Kind: memserver.FailBefore, Times: -1}) },
	"silent":  func(e *env) { e.Cleanup(e.s.Partition("a")) },
}

func TestOutageMatchesErrUnavailable(t *testing.T) {
	for name, begin := range outages {
		t.Run(name, func(t *testing.T) {
			each(t, func(e *env) {
				l, fresh := e.locker("a"), e.locker("a")
				held, released := e.lock(l, "held"), e.lock(l, "released")
				e.is(l.Ping(bg), nil)
				begin(e)
				for _, limit := range []time.Duration{soon, 10 * ttl} {
					ctx, cancel := context.WithTimeout(bg, limit)
					e.allUnavailable(true, allCalls(ctx, l, held))
					cancel()
					ctx, cancel = context.WithTimeout(bg, limit)
					e.allUnavailable(true, allCalls(ctx, fresh, nil))
					cancel()
				}
				e.is(held.Err(), distlock.ErrLost, distlock.ErrUnavailable)
				e.is(released.Unlock(), distlock.ErrUnavailable)
			})
		})
	}
}

func TestUnconfirmedReleaseMatchesErrUnavailable(t *testing.T) {
	for name, begin := range outages {
		t.Run(name, func(t *testing.T) {
			each(t, func(e *env) {
				l := e.locker("a", distlock.WithReleaseTimeout(soon))
				lk := e.lock(l, "n")
				begin(e)
				e.allUnavailable(true, map[string]error{"Unlock": lk.Unlock(), "Close": l.Close()})
			})
		})
	}
}

func TestMarksAndListsMatchErrUnavailable(t *testing.T) {
	for _, op := range []memserver.Op{memserver.Marked, memserver.Mark} {
		for _, limit := range []time.Duration{soon, 10 * ttl} {
			bubble(t, kind{}, func(e *env) {
				e.inject(memserver.Fault{Op: op, Kind: memserver.FailBefore, Times: -1})
				ctx, cancel := context.WithTimeout(bg, limit)
				defer cancel()
				_, err := distlock.Once(ctx, e.locker("a"), "job", keep, succeed)
				e.is(err, distlock.ErrUnavailable, memserver.ErrInjected)
			})
		}
	}
	bubble(t, kind{}, func(e *env) {
		l, err := memserver.New(e.s, nil)
		e.is(err, nil)
		defer l.Close()
		outages["refused"](e)
		errs := map[string]error{"Locks": nil, "Marks": nil, "Watch": nil}
		for _, errs["Locks"] = range l.Locks(bg, "") {
		}
		for _, errs["Marks"] = range l.Marks(bg, "") {
		}
		for _, errs["Watch"] = range l.Watch(bg, "n") {
			break
		}
		_, errs["Forget"] = l.Forget(bg, "n")
		e.allUnavailable(true, errs)
	})
}

// The outage begins while the call waits for a holder, and the wait ends before its place in the queue is lost.
func TestOutageDuringAWaitMatchesErrUnavailable(t *testing.T) {
	each(t, func(e *env) {
		e.lock(e.locker("holder"), "n")
		time.AfterFunc(soon, func() { e.inject(memserver.Fault{Locker: "a", Kind: memserver.FailBefore, Times: -1}) })
		_, err := e.locker("a").Lock(bg, "n", distlock.WithWait(ttl*3/4))
		e.is(err, distlock.ErrHeld, distlock.ErrUnavailable, context.DeadlineExceeded)
	})
}

// DoAll gets its first lock so late that no reply for the second one can arrive in time.
func TestLateDoAllDoesNotMatchErrUnavailable(t *testing.T) {
	where(t, func(k kind) bool { return !k.Quiet }, func(e *env) {
		first := e.lock(e.locker("holder"), "1")
		time.AfterFunc(time.Second-soon, func() { e.unlock(first) })
		e.inject(memserver.Fault{Lock: "2", Kind: memserver.SlowRequest, Delay: 2 * soon})
		err := distlock.DoAll(bg, e.locker("a"), []string{"1", "2"}, func(context.Context, []*distlock.Lock) error { return nil }, distlock.WithWait(time.Second))
		e.is(err, distlock.ErrHeld, context.DeadlineExceeded)
		e.isNot(err, distlock.ErrUnavailable)
	})
}

func TestOtherErrorsDoNotMatchErrUnavailable(t *testing.T) {
	each(t, func(e *env) {
		l, holder := e.locker("a"), e.locker("holder")
		lk := e.lock(holder, "n", distlock.WithMaxHold(10*ttl))
		fixed, revoked := e.lock(l, "fixed", distlock.WithFixedLease(ttl)), e.lock(holder, "revoked")
		_, tried := l.TryLock(bg, "n")
		_, waited := l.Lock(bg, "n", distlock.WithWait(ttl))
		_, local := holder.Lock(bg, "n", distlock.WithWait(ttl))
		_, deadlock := holder.Lock(lk.Context(bg), "n")
		_, invalid := l.Lock(bg, "")
		e.is(holder.ForceUnlock(bg, "revoked", revoked.Token()), nil)
		<-lk.Lost()
		for _, err := range []error{tried, waited, local, deadlock, invalid, lk.Err(), fixed.Err(), revoked.Err(), l.ForceUnlock(bg, "free", 32)} {
			if err == nil || errors.Is(err, distlock.ErrUnavailable) {
				e.Errorf("got %v, want an error that does not match ErrUnavailable", err)
			}
		}

		held := e.lock(l, "held")
		over, cancel := context.WithTimeout(bg, 0)
		defer cancel()
		e.allUnavailable(false, allCalls(over, l, held))

		refusal := e.inject(memserver.Fault{Kind: memserver.FailBefore, Times: -1, Err: &driver.PermanentError{Err: errors.New("no permission")}})
		e.allUnavailable(false, allCalls(bg, l, held))
		<-held.Lost()
		e.isNot(held.Err(), distlock.ErrUnavailable)
		refusal.Remove()

		refusal = e.refuseLogins() // Lock tries again for a TTL
		_, err := l.Lock(bg, "login", distlock.WithWait(ttl/2))
		e.is(err, errPassword)
		e.isNot(err, distlock.ErrUnavailable)
		refusal.Remove()

		defer e.s.Partition("a")()
		for _, cause := range []error{context.DeadlineExceeded, distlock.ErrUnavailable} { // of another call in an errgroup
			canceled, cancel := context.WithCancelCause(bg)
			time.AfterFunc(soon, func() { cancel(cause) })
			e.allUnavailable(false, allCalls(canceled, l, nil))
		}
		_ = l.Close()
		e.allUnavailable(false, allCalls(bg, l, nil))
	})
}

// A driver without Inspect is asked for its check again.
func TestPingWithoutInspect(t *testing.T) {
	bubble(t, kind{}, func(e *env) {
		l, err := distlock.New(struct{ driver.Driver }{e.driver("a")})
		e.is(err, nil)
		defer l.Close()
		e.is(l.Ping(bg), nil)
		outages["refused"](e)
		e.is(l.Ping(bg), distlock.ErrUnavailable, memserver.ErrInjected)
	})
}

func TestHangUpBlamesOnlyASilentServer(t *testing.T) {
	const ms = time.Millisecond
	for name, test := range map[string]struct {
		roundTrip, patience, gap time.Duration
		newClient, warns         bool
	}{
		"healthy server":        {20 * ms, 5 * ms, 10 * ms, false, false},
		"new Client":            {20 * ms, 5 * ms, 10 * ms, true, false},
		"new and idle Client":   {20 * ms, 5 * ms, 2 * time.Second, true, false},
		"outage and new Client": {time.Hour, 100 * ms, 50 * ms, true, true},
		"outage and few calls":  {time.Hour, 300 * ms, time.Second, false, true},
		"outage and many calls": {time.Hour, 100 * ms, 10 * ms, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			each(t, func(e *env) {
				var seen events
				l := e.locker("a", distlock.WithTTL(time.Hour), distlock.WithObserver(seen.observe))
				if !test.newClient {
					e.unlock(e.lock(l, "first"))
				}
				defer e.inject(memserver.Fault{Kind: memserver.SlowReply, Delay: test.roundTrip, Times: -1}).Resume()
				for i := range 100 {
					ctx, hangUp := context.WithCancel(bg)
					time.AfterFunc(test.patience, hangUp)
					e.lockInBackground(ctx, l, strconv.Itoa(i))
					time.Sleep(test.gap)
				}
				time.Sleep(time.Second)
				if warnings := seen.of(distlock.EventWaiting); (len(warnings) > 0) != test.warns {
					e.Errorf("%d warnings", len(warnings))
				}
			})
		})
	}
}

func TestShortCallDoesNotHideASilentServer(t *testing.T) {
	for name, newClient := range map[string]bool{"check": true, "request": false} {
		t.Run(name, func(t *testing.T) {
			each(t, func(e *env) {
				var seen events
				l := e.locker("a", distlock.WithTTL(time.Hour), distlock.WithObserver(seen.observe))
				if !newClient {
					e.unlock(e.lock(l, "first"))
				}
				defer e.inject(memserver.Fault{Kind: memserver.SlowReply, Delay: time.Hour, Times: -1}).Resume()
				for _, patience := range []time.Duration{1500 * time.Millisecond, 100 * time.Millisecond} {
					ctx, hangUp := context.WithCancel(bg)
					time.AfterFunc(patience, hangUp)
					e.lockInBackground(ctx, l, patience.String())
					time.Sleep(1200 * time.Millisecond)
				}
				if len(seen.of(distlock.EventWaiting)) == 0 {
					e.Errorf("no warning")
				}
			})
		})
	}
}

// DoAll spends its time on the holder of "a", and gives up behind another call whose request for "b" is on its way.
func TestLateDoAllIsNoOutage(t *testing.T) {
	const ms = time.Millisecond
	each(t, func(e *env) {
		l := e.locker("a")
		held := e.lock(l, "a")
		e.inject(memserver.Fault{Lock: "b", Kind: memserver.SlowReply, Delay: 50 * ms})
		time.AfterFunc(970*ms, func() { _ = distlock.Do(bg, l, "b", succeed) })
		time.AfterFunc(980*ms, func() { e.unlock(held) })
		err := distlock.DoAll(bg, l, []string{"a", "b"}, func(context.Context, []*distlock.Lock) error { return nil }, distlock.WithWait(time.Second))
		e.is(err, distlock.ErrHeld)
		e.isNot(err, distlock.ErrUnavailable)
	})
}
