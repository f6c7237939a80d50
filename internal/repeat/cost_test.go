package repeat_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/test/coretest"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// TestRequests has the figures of docs/reference/capacity.md.
func TestRequests(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f, _ := nightly(e, func(context.Context, int) error { return nil })
		count := func(what string, most int, do func()) {
			before := e.Store.Requests()
			do()
			n := e.Store.Requests() - before
			if e.Logf("%s: %d requests", what, n); n > most {
				e.Errorf("want at most %d", most)
			}
		}
		count("a new job", 60, func() { f.start("a", 0) })
		count("a run", 17, func() { f.until(1.5, "new -1439", "done 1") })
		count("a replica starts", 9, func() { f.start("b", 0) })
		f.start("c", 0)
		locks := e.Store.Requests(memserver.Release)
		count("an idle day of three replicas", 1250, func() { f.until(day) })
		if n := e.Store.Requests(memserver.Release) - locks; n > 0 {
			e.Errorf("the idle replicas have taken %d locks", n)
		}
		count("a run with three replicas", 32, func() { f.until(day+1.1, "done 1441") }) // two may wait, and all may look
	})
}

func TestIdleReplicaNoticesChanges(t *testing.T) {
	coretest.Each(t, func(e *env) {
		var seen coretest.Events
		ctx, cancel := context.WithCancel(bg)
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		f, c := newFleet(e, nil), e.Locker("a", distlock.WithObserver(seen.Observe))
		running.Go(func() { e.Is(distlock.Repeat(ctx, distlock.Namespaced(c, "ns"), "job", every{day, 0}, f.job), nil) })
		within := func(kind distlock.EventKind, want bool) {
			e.Helper()
			before := len(seen.Of(kind))
			if time.Sleep(5*time.Minute + soon); len(seen.Of(kind)) > before != want {
				e.Errorf("%d events of the kind %q in five minutes", len(seen.Of(kind))-before, kind)
			}
		}
		time.Sleep(time.Minute)
		within(distlock.EventAcquired, false)
		within(distlock.EventLastSuccess, true)
		f.forget("ns/job/.repeat")
		within(distlock.EventAcquired, true)
		within(distlock.EventAcquired, false)
		e.Inject(memserver.Fault{Kind: memserver.FailBefore, Times: -1})
		within(distlock.EventWaiting, true)
	})
}

// The job has run for 30 periods, and has been down since. Its record has been removed.
func TestMarksWithoutARecord(t *testing.T) {
	for _, down := range []int{0, 5, 29, 70, 99} {
		coretest.Bubble(t, kind{}, func(e *env) {
			f := newFleet(e, nil)
			old := f.start("old", 0)
			f.journalUntil(30.5)
			old.stop()
			f.forget(jobRecord)
			f.until(30.6 + float64(down))
			f.start("new", 0)
			f.until(31.5+float64(down), append(series("skip", 31, 29+down), series("done", max(31, 30+down), 31+down)...)...)
		})
	}
}

// startTenants starts n jobs in c, and returns how many runs have begun.
func startTenants(e *env, c *distlock.Client, n int, s every, work func(context.Context) error, opts ...distlock.LockOption) *atomic.Int64 {
	var runs atomic.Int64
	var jobs sync.WaitGroup
	e.Cleanup(jobs.Wait)
	for i := range n {
		jobs.Go(func() {
			e.Is(distlock.Repeat(e.Context(), c, fmt.Sprint("tenant/", i), s, func(ctx context.Context, _ *distlock.Lock, _ time.Time) error {
				runs.Add(1)
				return work(ctx)
			}, opts...), nil)
		})
	}
	return &runs
}

// The server needs 10 ms for each request. The jobs begin together, and end together.
func TestJobsLeaveRoomForOtherCalls(t *testing.T) {
	tier.Slow(t)
	tenants := expect.Rounds(300)
	for _, name := range []string{"queue", "poll without notifications"} {
		coretest.Bubble(t, coretest.Kinds[name], func(e *env) {
			e.Store = memserver.NewStore(memserver.Speed(time.Millisecond, 10*time.Millisecond))
			c := e.Locker("a", distlock.WithTTL(10*time.Minute))
			time.Sleep(56 * time.Minute)
			runs := startTenants(e, c, tenants, every{hour, 0}, func(context.Context) error {
				time.Sleep(time.Until(coretest.Midnight.Add(61 * time.Minute)))
				return nil
			})
			var slowest time.Duration
			for ; time.Since(coretest.Midnight) < 62*time.Minute; time.Sleep(time.Second) {
				began := time.Now()
				lock := e.Lock(c, "order")
				slowest = max(slowest, time.Since(began))
				e.Unlock(lock)
			}
			if slowest > 400*time.Millisecond || runs.Load() != int64(tenants) {
				e.Errorf("%s: a call has waited for %v, and %d jobs have run", name, slowest, runs.Load())
			}
		})
	}
}

// At a distant server, jobs are hardly held back. At a slow one, a visit must not use up WithMaxHold while it waits.
func TestManyJobsAreDoneInTime(t *testing.T) {
	tier.Slow(t)
	tenants := expect.Rounds(200)
	for _, test := range []struct{ roundTrip, jitter, cost, limit time.Duration }{
		{roundTrip: 100 * time.Millisecond, limit: 3 * time.Second},
		{roundTrip: 10 * time.Millisecond, jitter: 140 * time.Millisecond, limit: 4 * time.Second},
		{roundTrip: time.Millisecond, cost: 20 * time.Millisecond, limit: 75 * time.Second},
	} {
		coretest.Bubble(t, kind{}, func(e *env) {
			var seen coretest.Events
			e.Store = memserver.NewStore(memserver.Speed(test.roundTrip, test.cost))
			e.Store.Move(test.roundTrip, func() time.Duration { return rand.N(test.jitter + 1) })
			time.Sleep(55 * time.Minute)
			c := e.Locker("a", distlock.WithTTL(time.Hour), distlock.WithObserver(seen.Observe))
			startTenants(e, c, tenants, every{hour, 0}, func(context.Context) error { return nil }, distlock.WithMaxHold(6*time.Second))
			time.Sleep(5*time.Minute + test.limit)
			if done, lost := len(seen.Of(distlock.EventDone)), len(seen.Of(distlock.EventLost)); done != tenants || lost > 0 {
				e.Errorf("%+v: %d runs are done, and %d locks were lost", test, done, lost)
			}
		})
	}
}

// Half of the jobs wait for another holder, or for replies that never come. The others must start on time. Only the
// first requests that hang may delay them: at worst, these time out four at a time.
func TestWaitingJobsDoNotHoldUpOthers(t *testing.T) {
	const stuck = 40
	for _, hang := range []bool{false, true} {
		coretest.Bubble(t, kind{}, func(e *env) {
			rival := e.Locker("rival", distlock.WithTTL(time.Hour))
			runs := startTenants(e, e.Locker("a", distlock.WithTTL(time.Minute)), 2*stuck, every{1, 0}, func(context.Context) error { return nil })
			time.Sleep(time.Second)
			for i := range stuck {
				if name := fmt.Sprint("tenant/", i); hang {
					e.Inject(memserver.Fault{Lock: name, Kind: memserver.SlowReply, Delay: time.Hour, Times: -1})
				} else {
					e.Lock(rival, name)
				}
			}
			for minute, delay := range []time.Duration{55 * time.Second, soon} {
				if !hang {
					delay = soon
				}
				time.Sleep(time.Until(coretest.Midnight.Add(time.Duration(minute+1)*time.Minute + delay)))
				if n := runs.Swap(0); n != stuck {
					e.Errorf("hang: %v; %d of %d jobs have run in minute %d", hang, n, stuck, minute+1)
				}
			}
		})
	}
}
