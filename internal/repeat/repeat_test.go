package repeat_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/repeat"
	"example.com/distlock/internal/test/coretest"
)

// A fleet has the replicas of a periodic job, and a journal of its runs and reports.
type fleet struct {
	*env
	schedule distlock.Schedule
	work     func(ctx context.Context, minute int) error // nil succeeds at once

	// If work returns errCrash, its replica panics and restarts.
	killed       bool          // without releasing its locks
	restartAfter time.Duration // doubles up to five minutes, as under Kubernetes
	down         atomic.Int32

	mu      sync.Mutex
	journal []string
	working *distlock.Lock
}

var errCrash = errors.New("crash")

// A replica is a call of Repeat with a Client of its own.
type replica struct {
	skew   atomic.Int64 // of its clock
	client *distlock.Client
	stop   func()
}

func newFleet(e *env, work func(ctx context.Context, minute int) error) *fleet {
	return &fleet{env: e, schedule: distlock.Every(time.Minute), work: work}
}

func (f *fleet) note(format string, args ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.journal = append(f.journal, fmt.Sprintf(format, args...))
}

func (f *fleet) observe(_ context.Context, ev distlock.Event) {
	due, _ := time.Parse(time.RFC3339, strings.TrimPrefix(ev.Name, "job/"))
	switch minute := due.Sub(coretest.Midnight) / time.Minute; {
	case ev.Kind == distlock.EventDone:
		f.note("done %d", minute)
	case ev.Kind == distlock.EventSkipped && ev.Err != nil:
		f.note("skip %d: %v", minute, ev.Err)
	case ev.Kind == distlock.EventSkipped:
		f.note("skip %d", minute)
	case ev.Kind == distlock.EventWarning:
		for text, entry := range map[string]string{
			"a new job": "new", "so long": "long", "has changed": "change", "given up": "give up",
		} {
			if strings.Contains(ev.Err.Error(), text) {
				f.note("%s %d", entry, minute)
			}
		}
	}
}

func (f *fleet) job(ctx context.Context, lock *distlock.Lock, due time.Time) (err error) {
	f.mu.Lock()
	if f.working.Err() == nil {
		f.Errorf("the run of %v overlaps with another", due)
	}
	if lock.Name() != "job" || lock.Token() <= f.working.Token() || due.Location() != time.UTC {
		f.Errorf("run of %v with lock %q and token %v, after %v", due, lock.Name(), lock.Token(), f.working.Token())
	}
	f.working = lock
	f.mu.Unlock()
	minute := int(due.Sub(coretest.Midnight) / time.Minute)
	if f.work != nil {
		err = f.work(ctx, minute)
	}
	if errors.Is(err, errCrash) {
		f.note("crash %d", minute)
	} else if err != nil {
		f.note("fail %d", minute)
	}
	return err
}

func (f *fleet) start(name string, skew time.Duration, opts ...distlock.LockOption) *replica {
	r := &replica{client: f.Locker(name, distlock.WithObserver(f.observe))}
	r.skew.Store(int64(skew))
	now := func() time.Time { return time.Now().Add(time.Duration(r.skew.Load())) }
	ctx, cancel := context.WithCancel(bg)
	var running sync.WaitGroup
	schedule := f.schedule
	running.Go(func() {
		for pause := f.restartAfter; ctx.Err() == nil; pause = min(2*pause, 5*time.Minute) {
			restart := f.untilCrash(name, func(job func(context.Context, *distlock.Lock, time.Time) error) {
				f.Is(distlock.Repeat(ctx, r.client, "job", repeat.WithClock{Schedule: schedule, Now: now}, job, opts...), nil)
			})
			if restart == nil {
				return
			}
			task.Sleep(ctx, pause)
			restart()
		}
	})
	r.stop = func() { cancel(); running.Wait() }
	f.Cleanup(r.stop)
	synctest.Wait()
	return r
}

// untilCrash calls repeat with the job. After a crash, the replica is down until restart is called.
func (f *fleet) untilCrash(name string, repeat func(func(context.Context, *distlock.Lock, time.Time) error)) (restart func()) {
	defer func() {
		if restart != nil {
			_ = recover()
		}
	}()
	repeat(func(ctx context.Context, lock *distlock.Lock, due time.Time) error {
		err := f.job(ctx, lock, due)
		if !errors.Is(err, errCrash) {
			return err
		}
		heal := func() {}
		if f.down.Add(1); f.killed {
			heal = f.Store.Partition(name)
		}
		restart = func() { heal(); f.down.Add(-1) }
		panic(err)
	})
	return nil
}

// until sleeps until a time in minutes, and checks the journal since the last call.
func (f *fleet) until(minutes float64, want ...string) {
	f.Helper()
	if got := f.journalUntil(minutes); !slices.Equal(got, want) {
		f.Errorf("until minute %v:\n got %q\nwant %q", minutes, got, want)
	}
}

func (f *fleet) journalUntil(minutes float64) []string {
	synctest.Sleep(time.Until(coretest.Midnight.Add(time.Duration(minutes * float64(time.Minute)))))
	f.mu.Lock()
	defer f.mu.Unlock()
	journal := f.journal
	f.journal = nil
	return journal
}

func (f *fleet) loseMarks() { f.forget("") }

func (f *fleet) forget(prefix string) {
	admin, err := memserver.New(f.Store, nil)
	f.Is(err, nil)
	defer admin.Close()
	for mark := range admin.Marks(bg, prefix) {
		_, err = admin.Forget(bg, mark.Name)
		f.Is(err, nil)
	}
}

func marksOf(e *env, prefix string) (marks []distlock.Mark) {
	admin, err := memserver.New(e.Store, nil)
	e.Is(err, nil)
	defer admin.Close()
	for mark, err := range admin.Marks(bg, prefix) {
		e.Is(err, nil)
		marks = append(marks, mark)
	}
	return marks
}

const firstPeriod = "job/2000-01-01T00:01:00Z"

// series returns the entries of the minutes from first to last.
func series(what string, first, last int) (entries []string) {
	for m := first; m <= last; m++ {
		entries = append(entries, fmt.Sprint(what, " ", m))
	}
	return entries
}

// takes returns work that needs d in one minute, and no time in the others.
func takes(d time.Duration, in int) func(context.Context, int) error {
	return func(ctx context.Context, minute int) error {
		if minute != in {
			return nil
		}
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func TestRepeatRunsEachPeriodOnce(t *testing.T) {
	coretest.Each(t, func(e *env) {
		f := newFleet(e, func(_ context.Context, minute int) error {
			e.Took(coretest.Midnight.Add(time.Duration(minute)*time.Minute), 0, soon)
			return nil
		})
		f.until(0.5)
		replicas := []*replica{f.start("a", 0), f.start("b", 0), f.start("c", 0)}
		f.until(3.5, "new 0", "done 1", "done 2", "done 3")
		e.Free() // between runs, a crash blocks nobody
		for _, r := range replicas {
			r.stop()
		}
		f.start("d", 0)
		f.until(4.5, "done 4")
	})
}

func TestRepeatAfterACrash(t *testing.T) {
	coretest.Each(t, func(e *env) {
		f := newFleet(e, takes(10*time.Second, 1))
		f.start("a", 0)
		f.until(0.5, "new 0")
		f.start("b", -time.Second)
		f.until(1.1)
		defer e.Store.Partition("a")()
		f.until(2.5, "fail 1", "done 1", "done 2")
	})
}

func TestRepeatHandsOverAtShutdown(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, takes(12*time.Second, 1))
		a := f.start("a", 0)
		f.until(0.5, "new 0")
		f.start("b", -time.Second)
		f.until(1.1)
		a.stop()
		f.until(1.3, "fail 1", "done 1")
	})
}

func TestRunThatReturnsNilAfterAShutdownRunsAgain(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, func(context.Context, int) error { time.Sleep(12 * time.Second); return nil })
		a := f.start("a", 0)
		f.until(1.1, "new 0")
		a.stop()
		f.until(1.5)
		f.start("b", 0)
		f.until(1.9, "done 1")
	})
}

func TestRepeatAfterAFailure(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		var tries atomic.Int32
		f := newFleet(e, func(_ context.Context, minute int) error {
			if minute == 1 && tries.Add(1) < 3 || minute == 2 {
				return distlock.ErrInvalid // of another call, so no reason to give up
			}
			return nil
		})
		f.start("a", 0)
		f.until(1.9, "new 0", "fail 1", "fail 1", "done 1")
		got := f.journalUntil(3) // the pause does not delay the next period
		if tries := len(got) - 2; tries < 5 || tries > 8 || !slices.Equal(slices.Compact(got), []string{"fail 2", "skip 2", "done 3"}) {
			e.Errorf("got %d tries and %q, want pauses that grow, and then the next period", tries, got)
		}
	})
}

func TestRepeatWithALongRun(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, takes(200*time.Second, 1))
		f.start("a", 0)
		f.start("b", 0)
		f.until(2.9, "new 0")
		f.until(4.3, "long 1")
		f.until(4.4, "done 1", "skip 2", "skip 3", "done 4")
	})
}

func TestRepeatWithMaxHold(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, takes(time.Hour, 1))
		f.start("a", 0, distlock.WithMaxHold(70*time.Second))
		f.until(3, "new 0", "fail 1", "skip 1", "done 2", "done 3")
	})
}

// The search for marks, and the marks of skipped periods, take longer than a run may.
func TestRepeatWithMaxHoldAtADistance(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		e.Inject(memserver.Fault{Kind: memserver.SlowReply, Delay: 50 * time.Millisecond, Times: -1})
		f, limit := newFleet(e, takes(4*time.Second, 20)), distlock.WithMaxHold(5*time.Second)
		a := f.start("a", 0, limit)
		f.until(1.5, "new 0", "done 1")
		a.stop()
		f.until(20)
		f.start("b", 0, limit)
		f.until(20.5, append(series("skip", 2, 19), "done 20")...)
	})
}

func TestRepeatReportsWholeNames(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		var seen coretest.Events
		l := distlock.Namespaced(e.Locker("a", distlock.WithTTL(time.Hour), distlock.WithObserver(seen.Observe)), "ns")
		ctx, cancel := context.WithTimeout(bg, 111*time.Minute)
		defer cancel()
		e.Is(distlock.Repeat(ctx, l, "job", distlock.Every(time.Minute), func(ctx context.Context, _ *distlock.Lock, due time.Time) error {
			return takes(105*time.Minute, 1)(ctx, int(due.Sub(coretest.Midnight)/time.Minute))
		}), nil)
		for _, ev := range slices.Concat(seen.Of(distlock.EventSkipped), seen.Of(distlock.EventWarning)) {
			if !strings.HasPrefix(ev.Name, "ns/job/") {
				e.Errorf("%v for %q: %v", ev.Kind, ev.Name, ev.Err)
			}
		}
	})
}

func TestRepeatAfterAnOutage(t *testing.T) {
	coretest.Each(t, func(e *env) {
		f := newFleet(e, nil)
		f.start("a", 0)
		f.start("b", 0)
		f.until(1.5, "new 0", "done 1")
		outage := e.Inject(memserver.Fault{Kind: memserver.FailBefore, Times: -1})
		f.until(4.5)
		outage.Remove()
		f.until(5.5, "skip 2", "skip 3", "done 4", "done 5")
	})
}

// A replica that was away for longer than marks last reports the gap only if nobody has filled it.
func TestRepeatAfterALongPause(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		a, b := f.start("a", 0), f.start("b", 0)
		f.until(1.5, "new 0", "done 1")
		heal := e.Store.Partition("a")
		f.until(120.5, series("done", 2, 120)...)
		heal()
		f.until(121.5, "done 121")
		b.stop()
		a.skew.Store(int64(3 * time.Hour)) // as after a suspend
		f.until(121.9, slices.Concat(
			[]string{"skip 122: all later periods before 2000-01-01T03:22:00Z were skipped too"}, series("skip", 202, 300), []string{"done 301"})...)
	})
}

func TestRepeatAfterALateStart(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		f.start("a", 0).stop()
		f.until(1.5, "new 0")
		f.start("b", 0).stop()
		f.until(100.9, "done 1")
		f.start("c", 0).stop()
		f.until(200.5, append(series("skip", 2, 99), "done 100")...)
		f.start("d", 0).stop() // no mark is left, but the record is
		f.until(350.5, append(series("skip", 101, 199), "done 200")...)
		f.start("e", 0).stop()
		const older = "skip 201: all later periods before 2000-01-01T04:11:00Z were skipped too"
		f.until(8*day, slices.Concat([]string{older}, series("skip", 251, 349), []string{"done 350"})...)
		f.start("f", 0) // nor is the record
		f.until(8*day+1.5, "new 11520", "done 11521")
	})
}

// The period that was tried last is too old for a mark, and the first replica stops while it reports the later ones.
func TestRepeatStopsAgainAfterALateStart(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, takes(time.Hour, 1))
		a := f.start("a", 0)
		f.until(1.5, "new 0")
		a.stop()
		f.until(150.5, "fail 1")

		ctx, stop := context.WithCancel(bg)
		defer stop()
		b := e.Locker("b", distlock.WithObserver(func(ctx context.Context, ev distlock.Event) {
			if f.observe(ctx, ev); ev.Kind == distlock.EventSkipped && ev.Name == "job/2000-01-01T01:00:00Z" {
				stop()
			}
		}))
		e.Is(distlock.Repeat(ctx, b, "job", f.schedule, f.job), nil)
		const older = "skip 2: all later periods before 2000-01-01T00:51:00Z were skipped too"
		f.until(150.6, slices.Concat([]string{"skip 1", older}, series("skip", 51, 60))...)
		f.start("c", 0)
		f.until(150.7, append(series("skip", 52, 149), "done 150")...)
	})
}

// The job is younger than its absence, which is longer than a week.
func TestRecordOutlastsTheMarks(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		got := newFleet(e, nil).deploy(from(0, every{day, 0}), from(1), from(10*day, every{day, 0}), from(10*day+1))
		if len(got) != 11 || got[1] != "skip 1440" || got[10] != "done 14400" {
			e.Errorf("got %q, want nine skipped periods and a run", got)
		}
	})
}

func TestScheduleThatBeginsLater(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		f.schedule = coretest.At(5, 10)
		f.start("a", 0).stop()
		f.until(6)
		f.start("b", 0)
		f.until(7, "done 5")
	})
}

// The server comes back empty, and a replica that has just started gets there first.
func TestRepeatAfterALossOfAllMarks(t *testing.T) {
	for back, want := range map[float64][]string{
		4.6: {"new 4", "skip 2", "skip 3", "done 4", "done 5"},
		5.6: {"new 4", "done 5", "skip 4", "skip 3", "skip 2"},
	} {
		coretest.Bubble(t, kind{}, func(e *env) {
			f := newFleet(e, nil)
			f.start("old", 0)
			f.until(1.5, "new 0", "done 1")
			heal := e.Store.Partition("old")
			time.Sleep(3 * time.Minute)
			f.loseMarks()
			f.start("new", 0)
			time.AfterFunc(time.Duration((back-4.5)*float64(time.Minute)), heal)
			f.until(5.9, want...)
		})
	}
}

// Replica a is cut off while it releases the lock of the record, just before the run.
func TestRepeatStartsNoRunWithoutItsLock(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		f.work = func(ctx context.Context, minute int) error {
			f.note("run %d, ctx %v", minute, ctx.Err())
			return nil
		}
		f.start("a", 0)
		f.until(0.5, "new 0")
		f.start("b", -time.Second)
		cut := e.Inject(memserver.Fault{Op: memserver.Release, Locker: "a", Lock: jobRecord, Skip: 1, Kind: memserver.FailBefore, Times: -1})
		<-cut.Reached()
		defer e.Store.Partition("a")()
		f.until(1.9, "run 1, ctx <nil>", "done 1")
	})
}

// The shutdown comes during the release of the record's lock, just before the run.
func TestRepeatStartsNoRunAfterShutdown(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		a := f.start("a", 0)
		f.until(0.5, "new 0")
		<-e.Inject(memserver.Fault{Op: memserver.Release, Lock: jobRecord, Skip: 1, Kind: memserver.SlowReply, Delay: 50 * time.Millisecond}).Reached()
		a.stop()
		f.until(1.9)
	})
}

func TestRepeatMarksARunThatUsesUpMaxHold(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		var runs atomic.Int32
		f := newFleet(e, func(ctx context.Context, m int) error { runs.Add(1); return takes(4980*time.Millisecond, 1)(ctx, m) })
		for _, name := range []string{"a", "b", "c"} {
			f.start(name, 0, distlock.WithMaxHold(5*time.Second))
		}
		f.until(0.5, "new 0")
		e.Inject(memserver.Fault{Kind: memserver.SlowReply, Delay: 50 * time.Millisecond, Times: -1})
		f.until(1.9, "done 1")
		if runs.Load() != 1 {
			e.Errorf("%d successful runs of one period", runs.Load())
		}
	})
}

// Replica b has seen the mark of period 1. The server loses lock and marks during b's first run.
func TestRepeatRemembersTheMarksThatItHasSeen(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, takes(10*time.Second, 2))
		a := f.start("a", 0)
		f.until(1.5, "new 0", "done 1")
		a.stop()
		f.until(2.1)
		b := f.start("b", 0)
		f.until(2.2)
		f.loseMarks()
		e.Is(b.client.ForceUnlock(bg, "job", f.working.Token()), nil)
		f.until(3.5, "fail 2", "done 2", "done 3")
	})
}

// After a loss of marks, old1 stops in the middle of the gap. old2 has been running all the time.
func TestRepeatFinishesAHalfReportedGap(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		old1 := f.start("old1", 0)
		f.start("old2", 0)
		f.until(1.5, "new 0", "done 1")
		heal1, heal2 := e.Store.Partition("old1"), e.Store.Partition("old2")
		f.until(6.5)
		f.loseMarks()
		f.start("new", 0)
		f.until(7.2, "new 6", "done 7")
		second := e.Inject(memserver.Fault{Op: memserver.Mark, Locker: "old1", Skip: 1, Kind: memserver.FailBefore, Times: -1})
		heal1()
		<-second.Reached()
		old1.stop()
		heal2()
		got := f.journalUntil(9.5)
		for _, want := range series("skip", 2, 6) {
			if !slices.Contains(got, want) {
				e.Errorf("no %q in %q", want, got)
			}
		}
	})
}

// An operator frees the lock of a run that hangs. That run does not count, even if it returns nil later.
func TestRepeatAfterForceUnlock(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		var runs atomic.Int32
		f := newFleet(e, func(context.Context, int) error {
			if runs.Add(1) == 1 {
				time.Sleep(30 * time.Second)
			}
			return nil
		})
		a := f.start("a", 0)
		f.until(1.1, "new 0")
		e.Is(a.client.ForceUnlock(bg, "job", f.working.Token()), nil)
		synctest.Sleep(ttl / 2) // the replica notices that, and releases the period's lock
		e.Free()
		f.until(1.9, "done 1")
		if runs.Load() != 2 {
			e.Errorf("%d runs, want 2", runs.Load())
		}
	})
}

// A run ignores its context. Once it has lost the job's lock, the lock of its period holds up nobody either.
func TestRunThatHangsLeavesItsPeriodToOthers(t *testing.T) {
	for name, opts := range map[string][]distlock.LockOption{"ForceUnlock": nil, "WithMaxHold": {distlock.WithMaxHold(6 * time.Second)}} {
		t.Run(name, func(t *testing.T) {
			coretest.Bubble(t, kind{}, func(e *env) {
				f, _ := nightly(e, func(_ context.Context, n int) error {
					if n == 1 {
						time.Sleep(time.Minute)
					}
					return nil
				})
				a := f.start("a", 0, opts...)
				f.until(1.05, "new -1439")
				if opts == nil {
					e.Is(a.client.ForceUnlock(bg, "job", f.working.Token()), nil)
				}
				f.until(1.15)
				f.start("b", 0)
				f.until(1.2, "done 1")
			})
		})
	}
}

func TestRunThatLocksItsPeriodIsTold(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		var a atomic.Pointer[replica]
		f, _ := nightly(e, func(ctx context.Context, _ int) error {
			_, err := a.Load().client.Lock(ctx, firstPeriod)
			e.Is(err, distlock.ErrDeadlock)
			return nil
		})
		a.Store(f.start("a", 0))
		f.until(2, "new -1439", "done 1")
	})
}

// The locks of a job and of its period can be on different shards.
func TestRunIsMarkedAfterTheLossOfItsPeriodsLock(t *testing.T) {
	for _, lostAt := range []float64{1.05, 1.199} { // the replica notices that during the run, or at the mark
		coretest.Each(t, func(e *env) {
			if e.Kind.Sessions {
				return // the locks would end together
			}
			f, calls := nightly(e, func(ctx context.Context, _ int) error { return takes(12*time.Second, 0)(ctx, 0) })
			f.start("a", 0)
			f.start("b", 0)
			f.until(lostAt, "new -1439")
			e.Store.Expire(firstPeriod)
			if f.until(2, "done 1"); len(calls.gaps()) > 0 {
				e.Errorf("the period has run %d times", len(calls.gaps())+1)
			}
		})
	}
}

// The server stores the mark only after the time of WithMaxHold, while another replica is waiting for the job's lock.
func TestMarkOutlastsTheJobsLock(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f, calls := nightly(e, func(context.Context, int) error { return nil })
		f.start("a", 0, distlock.WithMaxHold(time.Second), distlock.WithTTL(time.Minute))
		f.start("b", -time.Second)
		refusal := e.Inject(memserver.Fault{Op: memserver.Mark, Locker: "a", Lock: firstPeriod, Kind: memserver.FailBefore, Times: -1})
		f.until(1.3, "new -1439")
		refusal.Remove()
		if f.until(2, "done 1"); len(calls.gaps()) > 0 {
			e.Errorf("the period has run %d times", len(calls.gaps())+1)
		}
	})
}

func TestRepeatStartsDuringAnOutage(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		heal := e.Store.Partition("a")
		f.start("a", 0)
		f.until(2.5)
		heal()
		f.until(2.9, "new 0", "skip 1", "done 2")
	})
}

func TestRepeatDoesNotRunAgainForAMissingMark(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		var runs atomic.Int32
		f := newFleet(e, func(context.Context, int) error { runs.Add(1); return nil })
		f.start("a", 0)
		f.until(0.5, "new 0")
		refusal := e.Inject(memserver.Fault{Op: memserver.Mark, Lock: firstPeriod, Kind: memserver.FailBefore, Times: -1})
		f.until(2.1)
		refusal.Remove()
		f.until(2.99, "done 1", "done 2")
		if runs.Load() != 2 {
			e.Errorf("%d runs in two periods", runs.Load())
		}
	})
}

// Whatever happens, each period is done or reported, in the order that checkOrder describes.
func TestRepeatUnderRandomFaults(t *testing.T) {
	for seed := range uint64(2) {
		coretest.Where(t, func(k kind) bool { return !k.Quiet && k.Polling != k.Sessions }, func(e *env) {
			const minutes = 12
			dice := rand.New(rand.NewPCG(seed, 0))
			within := func(d time.Duration) time.Duration { return time.Duration(dice.Int64N(int64(d))) }
			f := newFleet(e, func(ctx context.Context, minute int) error {
				if minute%7 == 3 {
					return errors.New("planted")
				}
				return takes(time.Duration(minute%5)*20*time.Second, minute)(ctx, minute)
			})
			replicas := []*replica{f.start("0", 0), f.start("1", 0), f.start("2", 0)}
			time.Sleep(2 * time.Minute) // by a clock that is behind, the job would be new again
			for time.Since(coretest.Midnight) < minutes*time.Minute {
				time.Sleep(within(time.Minute))
				i := dice.IntN(len(replicas))
				heal := e.Store.Partition(fmt.Sprint(i))
				time.Sleep(within(4 * ttl))
				if dice.IntN(2) == 0 {
					replicas[i].stop()
					replicas[i] = f.start(fmt.Sprint(i), -within(2*time.Minute))
				}
				heal()
			}
			journal := f.journalUntil(minutes + 5)
			if last, err := checkOrder(journal); err != nil {
				e.Errorf("seed %d: %v in %q", seed, err, journal)
			} else if last < minutes {
				e.Errorf("seed %d: the journal ends early: %q", seed, journal)
			}
		})
	}
}

// checkOrder checks that the periods of a journal are done or skipped in order, and none again after it was done. Only a
// period that was skipped without an attempt on record may come back, for a clock by which it has not ended. It returns
// the last period.
func checkOrder(journal []string) (last int, err error) {
	done, final := map[int]bool{}, map[int]bool{}
	previous, onRecord := -1, -1
	for _, entry := range journal {
		var what string
		var minute int
		_, _ = fmt.Sscan(entry, &what, &minute)
		if what == "fail" || what == "done" {
			onRecord = minute
		}
		if what != "done" && what != "skip" {
			continue
		}
		repeated := minute == previous // as a report is if its mark has failed
		ranLate := minute <= last && !final[minute] && minute == onRecord
		if done[minute] || minute != last+1 && !repeated && !ranLate {
			return last, fmt.Errorf("%q is out of order", entry)
		}
		done[minute], final[minute] = what == "done", final[minute] || minute == onRecord
		previous, last = minute, max(last, minute)
	}
	return last, nil
}

func TestRepeatUntilTheScheduleEnds(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		l := e.Locker("a", distlock.WithObserver(f.observe))
		e.Is(distlock.Repeat(bg, l, "job", coretest.At(1, 2, 50), f.job), nil)
		e.Took(coretest.Midnight, 50*time.Minute, 50*time.Minute+soon)
		f.until(1000, "done 1", "done 2", "done 50")
		e.Is(distlock.Repeat(bg, l, "job", coretest.At(1, 2, 50), f.job), nil) // the last period never ends, and neither does its mark
		f.until(1000)
	})
}

func TestRepeatEnds(t *testing.T) {
	hourly := distlock.Every(time.Hour)
	coretest.Bubble(t, kind{}, func(e *env) {
		l := e.Locker("a")
		time.AfterFunc(time.Minute+time.Second, func() { _ = l.Close() })
		e.Is(distlock.Repeat(bg, l, "job", hourly, newFleet(e, nil).job), distlock.ErrClosed)
		e.Took(coretest.Midnight, time.Minute+time.Second, time.Minute+time.Second)

		ctx, cancel := context.WithCancel(bg)
		failure := errors.New("cannot flush")
		e.Is(distlock.Repeat(ctx, e.Locker("b"), "job", hourly, func(context.Context, *distlock.Lock, time.Time) error {
			cancel()
			return failure
		}), failure)

		withoutMarks, err := distlock.New(&coretest.IdleDriver{})
		e.Is(err, nil)
		defer withoutMarks.Close()
		e.Is(distlock.Repeat(bg, withoutMarks, "job", hourly, newFleet(e, nil).job), distlock.ErrUnsupported)
	})
}

func TestRepeatRefusesWrongCalls(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		l, job, hourly := e.Locker("a"), newFleet(e, nil).job, distlock.Every(time.Hour)
		relative := coretest.ScheduleFunc(func(t time.Time) time.Time { return t.Add(time.Hour) })
		for want, err := range map[string]error{
			"fn must not be nil":         distlock.Repeat(bg, l, "job", hourly, nil),
			"Schedule must not be nil":   distlock.Repeat(bg, l, "job", nil, job),
			"at least 10ms, got 0s":      distlock.Repeat(bg, l, "job", distlock.Every(0), job),
			"at least 10ms, got 60ns":    distlock.Repeat(bg, l, "job", distlock.Every(60), job),
			"replicas would not agree":   distlock.Repeat(bg, l, "job", relative, job),
			"use distlock.Every":         distlock.Repeat(bg, l, "job", coretest.ScheduleFunc(func(t time.Time) time.Time { return t }), job),
			"has no times":               distlock.Repeat(bg, l, "job", coretest.At(), job),
			"must not be empty":          distlock.Repeat(bg, l, "", hourly, job),
			"at most 477 bytes":          distlock.Repeat(bg, l, strings.Repeat("n", 478), hourly, job),
			"at most 512 bytes":          distlock.Repeat(bg, distlock.Namespaced(l, strings.Repeat("n", 500)), "job", hourly, job),
			"WithWait is not for Repeat": distlock.Repeat(bg, l, "job", hourly, job, distlock.WithWait(time.Second)),
			"WithFixedLease is not for":  distlock.Repeat(bg, l, "job", coretest.At(1), job, distlock.WithFixedLease(time.Minute)),
			"WithMaxAttempts must be":    distlock.Repeat(bg, l, "job", hourly, job, distlock.WithMaxAttempts(0)),
			"need the lock alone":        distlock.Repeat(bg, l, "job", hourly, job, distlock.Shared()),
		} {
			if !errors.Is(err, distlock.ErrInvalid) || !strings.Contains(err.Error(), want) {
				e.Errorf("got %v, want ErrInvalid with %q", err, want)
			}
		}
		e.Took(coretest.Midnight, 0, 0)
	})
}

func TestEvery(t *testing.T) {
	berlin := time.FixedZone("CET", 3600)
	for d, want := range map[time.Duration]string{
		15 * time.Minute:   "2026-12-17T09:15:00Z",
		24 * time.Hour:     "2026-12-18T00:00:00Z",
		7 * 24 * time.Hour: "2026-12-21T00:00:00Z",
	} {
		if got := distlock.Every(d).Next(time.Date(2026, 12, 17, 10, 0, 0, 0, berlin)).UTC().Format(time.RFC3339); got != want {
			t.Errorf("Every(%v): got %s, want %s", d, got, want)
		}
	}
}
