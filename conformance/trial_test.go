package conformance

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/serverurl"
)

// fakeStall stalls for longer than the case tolerates.
func fakeStall(e *env) {
	e.tolerate(5*time.Millisecond, 0)
	stallFor(&e.monitor.process, 10*time.Millisecond)
}

// stallFor waits for d, and records that as a stall.
func stallFor(l *stallLog, d time.Duration) {
	time.Sleep(d)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stalls = append(l.stalls, stall{time.Now(), d})
}

// waitInVain waits until a wait would time out, with a stall of this length in each second.
func waitInVain(e *env, length time.Duration) {
	for range waitTimeout / time.Second {
		time.Sleep(time.Second - length)
		stallFor(&e.monitor.process, length)
	}
}

// secondHolder stalls, and returns a call that has got a lock before the deadline of its holder.
func secondHolder(e *env) *pending {
	name := e.name("x")
	e.take(e.locker(), name)
	p := e.wait(e.ctx, e.locker(), name)
	e.expire(name)
	e.await(p.done, "the waiter to get the lock")
	fakeStall(e)
	return p
}

// recordInMemory runs a case in virtual time.
func recordInMemory(t *testing.T, run func(*env)) (failed bool, log string) {
	return recordOn(t, Case{Name: "planted/case", run: run}, func(d driver.Driver) driver.Driver { return d })
}

// recordOn runs a case in virtual time, on drivers that wrap has changed.
func recordOn(t *testing.T, c Case, wrap func(driver.Driver) driver.Driver) (failed bool, log string) {
	synctest.Test(t, func(t *testing.T) {
		r := newPlantedRun(t)
		open := r.url.Scheme.Open
		r.url.Scheme.Open = func(ctx context.Context, u *serverurl.URL) (driver.Driver, error) {
			d, err := open(ctx, u)
			return wrap(d), err
		}
		h, m := r.harness(*r.newScope(), nil), new(monitor)
		defer m.watchServer(t.Context(), t, h)()
		failed, log = record(t.Context(), c.Name, func(own testing.TB) { c.runTrials(t.Context(), own, h, m, alreadyQuiet) })
	})
	return failed, log
}

func TestTrials(t *testing.T) {
	for _, c := range []struct {
		name   string
		run    func(e *env, trial int)
		trials int
		fails  bool
	}{
		{"failure after a stall", func(e *env, _ int) { fakeStall(e); e.Error("wrong") }, 1, true},
		{"expiry without a stall", func(e *env, _ int) { e.unlessStalled().Error("expired") }, 1, true},
		{"stall that is short for the TTL", func(e *env, _ int) {
			e.locker()
			stallFor(&e.monitor.process, 10*time.Millisecond)
			e.unlessStalled().Error("expired")
		}, 1, true},
		{"stall that is long for a request", func(e *env, trial int) {
			if e.locker(); trial == 1 {
				stallFor(&e.monitor.process, task.MaxCall/3)
				e.unlessStalled().Error("timed out")
			}
		}, 2, false},
		{"stall without a failure", func(e *env, _ int) { fakeStall(e) }, 1, false},
		{"expiry after a stall", func(e *env, trial int) {
			if trial == 1 {
				e.Cleanup(func() { e.unlessStalled().Fatal("data are left") })
				fakeStall(e)
				e.unlessStalled().Fatal("expired")
				e.Error("Fatal has returned")
			}
		}, 2, false},
		{"expiry before a stall", func(e *env, _ int) {
			e.unlessStalled().Error("expired")
			fakeStall(e)
			e.unlessStalled().Error("expired again")
		}, 1, true},
		{"expiry after each stall", func(e *env, _ int) { fakeStall(e); e.unlessStalled().Error("expired") }, maxTrials, true},
		{"timeout in the cleanup after a stall", func(e *env, trial int) {
			if trial == 1 {
				e.Cleanup(func() { e.unlessStalled().Error("timed out") })
				fakeStall(e)
			}
		}, 2, false},
		{"expiry after a stall of the server", func(e *env, trial int) {
			if trial == 1 {
				stallFor(&e.monitor.server, task.MaxCall/3)
				e.unlessStalled().Error("expired")
			}
		}, 2, false},
		{"late timer after a stall of the server", func(e *env, _ int) {
			due := time.Now()
			stallFor(&e.monitor.server, time.Second)
			e.unlessTimerWasLate(due, time.Millisecond).Error("late")
		}, 1, true},
		{"stall before a timer is due", func(e *env, _ int) {
			fakeStall(e)
			e.unlessStalledSince(time.Now().Add(time.Hour), 0).Error("late")
		}, 1, true},
		{"stall while a timer is due", func(e *env, trial int) {
			if due := time.Now(); trial == 1 {
				stallFor(&e.monitor.process, 10*time.Millisecond)
				e.unlessStalledSince(due, 5*time.Millisecond).Error("late")
			}
		}, 2, false},
		{"short stalls that take most of a wait", func(e *env, trial int) {
			if trial == 1 {
				waitInVain(e, 800*time.Millisecond)
				e.unlessStalledInWait().Error("timed out")
			}
		}, 2, false},
		{"short stalls that leave most of a wait", func(e *env, _ int) {
			waitInVain(e, 400*time.Millisecond)
			e.unlessStalledInWait().Error("timed out")
		}, 1, true},
		{"a waiter gets a held lock after a stall", func(e *env, _ int) { secondHolder(e).mustWait("it is held") }, 1, true},
		{"a waiter that should fail gets a held lock after a stall", func(e *env, _ int) { _ = secondHolder(e).failed() }, 1, true},
		{"failure in a spoiled trial", func(e *env, _ int) {
			fakeStall(e)
			e.unlessStalled().Error("expired")
			e.Error("wrong")
		}, 1, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			trials := 0
			failed, log := recordInMemory(t, func(e *env) { trials++; c.run(e, trials) })
			if trials != c.trials || failed != c.fails {
				t.Errorf("%d trials, failed: %v; want %d, %v\n%s", trials, failed, c.trials, c.fails, log)
			}
		})
	}
}

func TestOverlapNeedsAHolder(t *testing.T) {
	for _, c := range []struct {
		name    string
		hold    func(e *env, name string)
		certain bool
	}{
		{"held", func(e *env, name string) {
			e.began = e.began.Add(-time.Hour)
			e.take(e.locker(), name)
		}, true},
		{"taken away before its time", func(e *env, name string) {
			lk := e.take(e.locker(), name)
			e.expire(name)
			e.lost(lk)
		}, true},
		{"expired", func(e *env, name string) {
			e.lost(e.lock(e.locker(), name, distlock.WithMaxHold(time.Millisecond)))
		}, false},
		{"the older of two sharers has expired", func(e *env, name string) {
			e.shared = true
			e.lost(e.lock(e.locker(), name, distlock.Shared(), distlock.WithMaxHold(time.Millisecond)))
			e.lock(e.locker(), name, distlock.Shared())
		}, false},
		{"one of two sharers has left", func(e *env, name string) {
			e.shared, e.began = true, e.began.Add(-time.Hour)
			e.take(e.locker(), name, distlock.Shared())
			e.unlock(e.take(e.locker(), name, distlock.Shared()))
		}, true},
		{"unknown, within the TTL", func(*env, string) {}, true},
		{"unknown, after the TTL", func(e *env, _ string) { e.began = e.began.Add(-e.long) }, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			trials := 0
			failed, log := recordInMemory(t, func(e *env) {
				if trials++; trials == 1 {
					c.hold(e, e.name("x"))
					fakeStall(e)
					e.overlap(e.name("x"), "a rival got the lock")
				}
			})
			if failed != c.certain || !strings.Contains(log, "a rival got the lock") {
				t.Errorf("failed: %v, want %v\n%s", failed, c.certain, log)
			}
		})
	}
}

// A slowLocker has calls of TryLock that time out, and then one that finds a holder.
type slowLocker struct {
	distlock.Locker
	timeouts int
}

func (l *slowLocker) TryLock(context.Context, string, ...distlock.LockOption) (*distlock.Lock, error) {
	if l.timeouts--; l.timeouts >= 0 {
		return nil, context.DeadlineExceeded
	}
	return nil, distlock.ErrHeld
}

func TestSlowServerBreaksNoRule(t *testing.T) {
	if failed, log := recordInMemory(t, func(e *env) { e.refused(&slowLocker{timeouts: 20}, "x") }); failed {
		t.Error(log)
	}
}

// A plainDriver has no optional interfaces, and calls hook before each request for a lock or its renewal.
type plainDriver struct {
	driver.Driver
	hook func(ctx context.Context, renewal bool) error
}

type hookedLock struct {
	driver.Lock
	hook func(ctx context.Context, renewal bool) error
}

func (plainDriver) Capabilities() driver.Capabilities {
	return driver.Capabilities{Backend: "hooked", Fencing: true, LockTTL: true}
}

func (d plainDriver) NewLock(r driver.Request) driver.Lock {
	return hookedLock{d.Driver.NewLock(r), d.hook}
}

func (l hookedLock) Acquire(ctx context.Context) (uint64, error) {
	if err := l.hook(ctx, false); err != nil {
		return 0, err
	}
	return l.Lock.Acquire(ctx)
}

func (l hookedLock) Renew(ctx context.Context) error {
	if err := l.hook(ctx, true); err != nil {
		return err
	}
	return l.Lock.Renew(ctx)
}

func TestDriverThatNeverRenewsFails(t *testing.T) {
	renewed := Cases()[slices.IndexFunc(Cases(), func(c Case) bool { return c.Name == "loss/renewed" })]
	for stalled, want := range map[bool]int{false: 1, true: maxTrials} {
		trials, c := 0, renewed
		c.run = func(e *env) {
			if trials++; stalled {
				fakeStall(e)
			}
			renewed.run(e)
		}
		failed, log := recordOn(t, c, func(d driver.Driver) driver.Driver {
			return plainDriver{d, func(ctx context.Context, renewal bool) error {
				if !renewal {
					return nil
				}
				<-ctx.Done()
				return context.Cause(ctx)
			}}
		})
		if !failed || trials != want {
			t.Errorf("with stalls: %v: failed: %v after %d trials, want a failure after %d\n%s", stalled, failed, trials, want, log)
		}
	}
}

// Otherwise each case would wait for it five times, one after the other.
func TestServerThatIsDownExcusesNothing(t *testing.T) {
	var down atomic.Bool
	trials := 0
	failed, log := recordOn(t, Case{Name: "planted/case", run: func(e *env) {
		trials++
		down.Store(true)
		e.lock(e.locker(), "x")
	}}, func(d driver.Driver) driver.Driver {
		return plainDriver{d, func(ctx context.Context, _ bool) error {
			if down.Load() {
				<-ctx.Done()
			}
			return context.Cause(ctx)
		}}
	})
	if !failed || trials != 1 {
		t.Errorf("failed: %v after %d trials, want a failure after 1\n%s", failed, trials, log)
	}
}

func TestLaterTrialsHaveLongerTTLs(t *testing.T) {
	const s = time.Second
	for granted, want := range map[time.Duration][]time.Duration{
		time.Hour: {2 * s, 4 * s, 8 * s, 8 * s, 8 * s},
		20 * s:    {2 * s, 4 * s, 4 * s, 4 * s, 4 * s},
		10 * s:    {2 * s, 2 * s, 2 * s, 2 * s, 2 * s},
	} {
		var got []time.Duration
		recordOn(t, Case{Name: "planted/case", run: func(e *env) {
			got = append(got, e.ttl)
			fakeStall(e)
			e.unlessStalled().Error("expired")
		}}, func(driver.Driver) driver.Driver {
			d := memserver.NewDriver(memserver.NewStore(), &memserver.Options{Sessions: true})
			return stingyDriver{d.(driver.SessionDriver), granted}
		})
		if !slices.Equal(got, want) {
			t.Errorf("on a server that grants %v, the TTLs are %v, want %v", granted, got, want)
		}
	}
}

// A stingyDriver has a server that grants no more than a certain TTL, and says so only in its replies.
type stingyDriver struct {
	driver.SessionDriver
	most time.Duration
}

func (stingyDriver) Capabilities() driver.Capabilities {
	return driver.Capabilities{Backend: "stingy", Fencing: true, SharedSession: true}
}

func (d stingyDriver) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	return d.SessionDriver.OpenSession(ctx, min(ttl, d.most))
}

func TestSpoiledTrialClosesOnlyItsClients(t *testing.T) {
	var first *distlock.Client
	harnessClosed := false
	failed, log := recordInMemory(t, func(e *env) {
		if first == nil {
			e.unlessStalled().Cleanup(func() { harnessClosed = true })
			first = e.locker()
			e.take(first, "fixed")
			fakeStall(e)
			e.unlessStalled().Fatal("expired")
		}
		if _, err := first.TryLock(e.ctx, "x"); !errors.Is(err, distlock.ErrClosed) {
			e.Errorf("TryLock on a Client of the first trial: %v, want ErrClosed", err)
		}
		if harnessClosed {
			e.Error("a cleanup of the harness has run before the last trial")
		}
		e.take(e.locker(), "fixed")
	})
	if failed || !harnessClosed {
		t.Errorf("the cleanup of the harness has run: %v\n%s", harnessClosed, log)
	}
}

func TestCasesRunAgainAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int64
		newCase := func(name string, spoiled bool) Case {
			trials := 0
			return Case{Name: name, waits: true, run: func(e *env) {
				trials++
				running.Add(1)
				defer running.Add(-1)
				time.Sleep(time.Second)
				if n := running.Load(); trials > 1 && n > 1 {
					e.Errorf("the second trial runs beside %d others", n-1)
				}
				if spoiled && trials == 1 {
					fakeStall(e)
					e.unlessStalled().Error("expired")
				}
			}}
		}
		cases := []Case{newCase("planted/a", true), newCase("planted/b", true)}
		for range 38 {
			cases = append(cases, newCase("planted/calm", false))
		}
		report, err := newPlantedRun(t).runCases(t.Context(), cases...)
		if err != nil || report.Passed != 40 || !slices.Contains(report.Notes, "2 of 40 cases ran again after a stall: planted/a, planted/b") {
			t.Errorf("%+v, %v", report, err)
		}
	})
}
