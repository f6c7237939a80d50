package repeat_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/test/coretest"
	"example.com/distlock/internal/test/tier"
)

const jobRecord = "job/.repeat"

var errBadRow = errors.New("bad row")

// attempts are the times at which a job was called.
type attempts struct {
	mu    sync.Mutex
	times []time.Time
}

// nightly returns a fleet whose job is due at minute 1 of each day. work gets the number of the attempt.
func nightly(e *env, work func(ctx context.Context, n int) error) (*fleet, *attempts) {
	a := new(attempts)
	f := newFleet(e, func(ctx context.Context, _ int) error {
		a.mu.Lock()
		a.times = append(a.times, time.Now())
		n := len(a.times)
		a.mu.Unlock()
		return work(ctx, n)
	})
	f.schedule = every{day, 1}
	return f, a
}

func (a *attempts) gaps() (gaps []time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := 1; i < len(a.times); i++ {
		gaps = append(gaps, a.times[i].Sub(a.times[i-1]))
	}
	return gaps
}

func (f *fleet) startAll(n int, opts ...distlock.LockOption) {
	for i := range n {
		f.start(fmt.Sprint(i), 0, opts...)
	}
}

func TestServiceOutlivesAJobThatCrashes(t *testing.T) {
	for _, killed := range []bool{false, true} {
		coretest.Bubble(t, kind{}, func(e *env) {
			f, calls := nightly(e, func(context.Context, int) error { return errCrash })
			f.killed, f.restartAfter = killed, 10*time.Second
			f.startAll(3)
			badMinutes := map[int]bool{}
			for time.Since(coretest.Midnight) < day*time.Minute {
				if time.Sleep(5 * time.Second); f.down.Load() > 1 {
					badMinutes[int(time.Since(coretest.Midnight).Minutes())] = true
				}
			}
			gaps := calls.gaps()
			e.Logf("killed: %v; %d crashes; fewer than two replicas in %d minutes", killed, len(gaps)+1, len(badMinutes))
			if len(badMinutes) > day/100 || len(gaps) > 12 || gaps[0] > ttl || slices.Max(gaps) > 4*time.Hour+ttl {
				e.Errorf("the times between the crashes are %v", gaps)
			}
		})
	}
}

func TestAttemptsDoNotGrowWithTheReplicas(t *testing.T) {
	tier.Slow(t)
	count := func(replicas int, minutes float64) (n int) {
		coretest.Bubble(t, kind{}, func(e *env) {
			f, calls := nightly(e, func(context.Context, int) error { return errBadRow })
			f.startAll(replicas)
			f.journalUntil(minutes)
			gaps := calls.gaps()
			if n = len(gaps) + 1; slices.Max(gaps) > 315*time.Second {
				e.Errorf("a pause of %v", slices.Max(gaps))
			}
		})
		return n
	}
	for replicas, minutes := range map[int]float64{3: 240, 20: 240, 200: 3.8} {
		alone, together := count(1, minutes), count(replicas, minutes)
		if t.Logf("%d attempts alone, %d with %d replicas", alone, together, replicas); max(together-alone, alone-together) > alone/10 {
			t.Error("that differs by more than a tenth")
		}
	}
}

func TestPauseOutlastsRestarts(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f, calls := nightly(e, func(context.Context, int) error { return errBadRow })
		for range 60 {
			f.start("a", 0).stop()
			time.Sleep(10 * time.Second)
		}
		if gaps := calls.gaps(); len(gaps) < 7 || len(gaps) > 9 {
			e.Errorf("the pauses are %v", gaps)
		}
	})
}

func TestBrokenReplicasLeaveAttemptsToAHealthyOne(t *testing.T) {
	for _, ahead := range []time.Duration{50 * time.Millisecond, 15 * time.Second} {
		coretest.Bubble(t, kind{}, func(e *env) {
			inspector := e.Locker("inspector")
			f, _ := nightly(e, func(ctx context.Context, _ int) error {
				if info, _ := inspector.Inspect(ctx, "job"); info.Metadata != "healthy" {
					return errBadRow
				}
				return nil
			})
			f.start("a", ahead)
			f.start("b", ahead)
			f.start("c", 0, distlock.WithMetadata("healthy"))
			if got := f.journalUntil(15); !slices.Contains(got, "done 1") {
				e.Errorf("with clocks that are %v ahead: %q", ahead, got)
			}
		})
	}
}

func TestJobThatKeepsCrashingCostsOneReplicaInAPeriod(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, func(_ context.Context, minute int) error {
			if minute == 9 {
				return nil
			}
			return errCrash
		})
		f.schedule = every{3, 0}
		f.startAll(3)
		f.until(5.9, "new 0", "crash 3", "crash 3", "crash 3")
		f.until(8.9, "skip 3", "crash 6")
		f.until(12.5, "skip 6", "done 9", "crash 12", "crash 12")
	})
}

// The next replica has the lock before the function has returned.
func TestRunThatExceedsMaxHoldIsNoCrash(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		coretest.Bubble(t, kind{}, func(e *env) {
			f, calls := nightly(e, func(ctx context.Context, n int) error {
				if n == 12 { // the first crash, so it causes no long pause
					return errCrash
				}
				<-ctx.Done()
				time.Sleep(time.Second / 2)
				return ctx.Err()
			})
			f.startAll(replicas, distlock.WithMaxHold(5*time.Second))
			f.journalUntil(60)
			if gaps := calls.gaps(); len(gaps) < 17 || len(gaps) > 22 || slices.Max(gaps) > 6*time.Minute {
				e.Errorf("with %d replicas, the pauses are %v", replicas, gaps)
			}
		})
	}
}

func TestShutdownsCauseNoPause(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f, calls := nightly(e, func(ctx context.Context, _ int) error { <-ctx.Done(); return ctx.Err() })
		f.start("a", 0).stop()
		f.journalUntil(1)
		for range 10 {
			f.start("a", 0).stop()
		}
		if gaps := calls.gaps(); len(gaps) != 9 {
			e.Errorf("10 replicas have made %d attempts", len(gaps)+1)
		}
	})
}

func TestMaxAttempts(t *testing.T) {
	coretest.Each(t, func(e *env) {
		f, _ := nightly(e, func(_ context.Context, n int) error {
			if n%2 == 0 {
				return errCrash
			}
			return errBadRow
		})
		f.schedule = coretest.At(1, 5, 9)
		f.startAll(3, distlock.WithMaxAttempts(3))
		f.until(4, "fail 1", "crash 1", "fail 1", "give up 1", "skip 1")
		f.start("without a limit", 0).stop()
		f.until(8, "crash 5", "fail 5", "crash 5", "give up 5", "skip 5")
	})
}

func TestMaxAttemptsIsOnlyForRepeat(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		l := e.Locker("a")
		e.Is(distlock.Do(bg, l, "job", e.Never, distlock.WithMaxAttempts(3)), distlock.ErrInvalid)
		e.Is(distlock.Lead(bg, l, "job", e.Never, distlock.WithMaxAttempts(3)), distlock.ErrInvalid)
	})
}

// The server records the attempt, but the replica does not learn that.
func TestAttemptWithoutACallDoesNotCount(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		f.start("a", 0, distlock.WithMaxAttempts(1))
		fault := e.Inject(memserver.Fault{Op: memserver.Mark, Lock: jobRecord, Kind: memserver.LoseReply, Times: -1})
		f.until(1.2, "new 0")
		fault.Remove()
		f.until(1.9, "done 1")
	})
}

func TestShutdownBeforeTheCallUsesNoAttempt(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		a := f.start("a", 0)
		e.Inject(memserver.Fault{Op: memserver.Mark, Lock: jobRecord, Kind: memserver.SlowReply, Delay: soon})
		f.until(1, "new 0")
		a.stop()
		f.start("b", 0, distlock.WithMaxAttempts(1))
		f.until(1.9, "done 1")
	})
}

func TestForgettingTheRecordEndsAPause(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f, _ := nightly(e, func(_ context.Context, n int) error {
			if n <= 6 {
				return errCrash
			}
			return nil
		})
		f.startAll(3)
		f.journalUntil(90)
		f.until(100)
		f.forget(jobRecord)
		f.until(105, "done 1")
	})
}

// plainMarks is a driver whose locks have only the methods of driver.Marker.
type plainMarks struct{ driver.Lister }

func (d plainMarks) NewLock(r driver.Request) driver.Lock {
	return struct{ driver.Marker }{d.Lister.NewLock(r).(driver.Marker)}
}

func TestRepeatOnOtherDrivers(t *testing.T) {
	for _, test := range []struct {
		lists, refused  bool
		limit           []distlock.LockOption
		calls, warnings int
		err             error
	}{
		{lists: true, limit: []distlock.LockOption{distlock.WithMaxAttempts(2)}, calls: 2, warnings: 1},
		{limit: []distlock.LockOption{distlock.WithMaxAttempts(2)}, err: distlock.ErrUnsupported},
		{calls: 6, warnings: 1},
		{lists: true, refused: true, calls: 6, warnings: 1},
	} {
		coretest.Bubble(t, kind{}, func(e *env) {
			d := memserver.NewDriver(e.Store, &memserver.Options{Polling: true})
			if d = (plainMarks{d.(driver.Lister)}); !test.lists {
				d = struct{ driver.Driver }{d}
			}
			if test.refused {
				e.Inject(memserver.Fault{Op: memserver.List, Kind: memserver.FailBefore, Times: -1, Err: &driver.PermanentError{Err: errors.New("no permission")}})
			}
			var seen coretest.Events
			l, err := distlock.New(d, distlock.WithObserver(seen.Observe))
			e.Is(err, nil)
			defer l.Close()
			ctx, cancel := context.WithTimeout(bg, 2*time.Minute)
			defer cancel()
			var calls atomic.Int32
			e.Is(distlock.Repeat(ctx, l, "job", coretest.At(1, 9), func(context.Context, *distlock.Lock, time.Time) error {
				calls.Add(1)
				return errBadRow
			}, test.limit...), test.err)
			if warnings := seen.Of(distlock.EventWarning); int(calls.Load()) != test.calls || len(warnings) != test.warnings {
				e.Errorf("%+v: %d calls, and the warnings %v", test, calls.Load(), warnings)
			}
		})
	}
}

// labeled is a Locker that has the last word on the metadata.
type labeled struct{ distlock.Locker }

func (l labeled) Lock(ctx context.Context, name string, opts ...distlock.LockOption) (*distlock.Lock, error) {
	return l.Locker.Lock(ctx, name, append(opts, distlock.WithMetadata("pod"))...)
}

func TestLockerCannotReplaceTheRecord(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, func(context.Context, int) error { return errBadRow })
		for range 2 {
			ctx, cancel := context.WithTimeout(bg, time.Minute+soon)
			e.Is(distlock.Repeat(ctx, labeled{e.Locker("a")}, "job", every{day, 1}, f.job, distlock.WithMaxAttempts(2)), nil)
			cancel()
		}
		f.until(3, "fail 1", "fail 1")
	})
}

// The error of net/http quotes the URL. A record may also have such a text from an earlier release.
func TestRecordKeepsNoTextOfAnError(t *testing.T) {
	const secret = "api_key=made-up"
	coretest.Bubble(t, kind{}, func(e *env) {
		check := func(when string) {
			e.Helper()
			failures := 0
			for _, mark := range marksOf(e, "job") {
				failures += strings.Count(mark.Metadata, `"failure"`)
				if strings.Contains(mark.Metadata, secret) {
					e.Errorf("%s, %s has the secret: %s", when, mark.Name, mark.Metadata)
				}
			}
			if failures != 1 {
				e.Errorf("%s, %d failures are on record", when, failures)
			}
		}
		e.Once(e.Locker("old", distlock.WithMetadata(`{"version":1,"failure":{"by":"old","error":"`+secret+`"}}`)), jobRecord, true,
			func(context.Context, *distlock.Lock) error { return nil })
		f := newFleet(e, func(context.Context, int) error { return errors.New(secret) })
		f.start("a", 0, distlock.WithMaxAttempts(3))
		f.until(0.5, "new 0")
		check("after a visit")
		f.until(1.01, "fail 1")
		check("after a failure")
		f.until(1.5, "fail 1", "fail 1", "give up 1", "skip 1")
		check("after the last attempt")
	})
}
