package conformance

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/exclusion"
	"example.com/distlock/internal/repeat"
)

func once() []Case {
	return []Case{
		{
			Name:  "once/one-run",
			Rule:  "If several Clients call Once for a name, one of them runs the job, and the others learn that it is done, even after that Client was closed.",
			needs: all(marks),
			run: func(e *env) {
				const callers = 4
				name := e.name("job")
				var runs atomic.Int32
				var wg sync.WaitGroup
				for _, l := range e.lockers(callers) {
					wg.Go(func() {
						if e.once(l, name, markKeep) {
							runs.Add(1)
						}
						e.close(l)
					})
				}
				wg.Wait()
				if e.once(e.locker(), name, markKeep) {
					runs.Add(1)
				}
				if runs.Load() != 1 {
					e.Errorf("%d calls of Once have run the job %d times", callers+1, runs.Load())
				}
			},
		},
		{
			Name:  "once/runs-again-after-a-failure",
			Rule:  "If the job fails, the next caller of Once runs it again.",
			needs: all(marks),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("job")
				failure := errors.New("the job has failed")
				ran, err := distlock.Once(e.ctx, a, name, markKeep, func(context.Context, *distlock.Lock) error { return failure })
				if !ran || !errors.Is(err, failure) {
					e.unlessTimedOut(err).Errorf("Once of a job that fails: %v, %v", ran, err)
				}
				if !e.once(b, name, markKeep) {
					e.Error("the job was not run again after a failure")
				}
			},
		},
		{
			Name:  "once/runs-again-after-a-loss",
			Rule:  "If the lock is lost during the job, Once returns ErrLost, and the next caller runs the job with a larger token.",
			needs: all(marks, expires),
			run: func(e *env) {
				a, b, name := e.shortLocker(), e.locker(), e.name("job")
				var f fence
				run := func(l *distlock.Client, lose bool) error {
					ran, err := distlock.Once(e.ctx, l, name, markKeep, func(_ context.Context, lock *distlock.Lock) error {
						if e.caps.Fencing {
							f.next(e, lock.Token())
						}
						if lose {
							e.expire(name)
						}
						return nil
					})
					if !ran && err != nil {
						e.unlessStalled().Fatalf("the job was not run: %v", err)
					} else if !ran {
						e.Error("the job counts as done, although its lock was lost")
					}
					return err
				}
				if err := run(a, true); !errors.Is(err, distlock.ErrLost) {
					e.unlessTimedOut(err).Errorf("Once with a lost lock: %v, want ErrLost", err)
				}
				if err := run(b, false); err != nil {
					e.unlessTimedOut(err).Errorf("Once after a loss: %v", err)
				}
			},
		},
		{
			Name:  "once/interrupted",
			Rule:  "A job of Once or Repeat that returns nil after its context has ended is not marked as done, and runs again.",
			needs: all(marks),
			run:   (*env).interruptJobs,
		},
		{
			Name:  "once/forgets",
			Rule:  "When the time to keep the mark is over, Once runs the job again.",
			needs: all(marks),
			waits: true,
			run: func(e *env) {
				l, name := e.locker(), e.name("job")
				start := time.Now()
				if !e.once(l, name, time.Second) {
					e.Fatal("the job was not run")
				}
				e.eventually("the job runs again", func() bool { return e.once(l, name, markKeep) })
				if took := time.Since(start); took < time.Second {
					e.Errorf("the job ran again after %v, want at least 1s", took)
				}
			},
		},
		{
			Name:  "once/names",
			Rule:  "Each name has its own mark.",
			needs: all(marks),
			run: func(e *env) {
				l := distlock.Namespaced(e.locker(), e.name("jobs"))
				for _, name := range oddNames() {
					if !e.once(l, name, markKeep) {
						e.Errorf("the job %q is done because another one is", name)
					}
				}
			},
		},
		{
			Name:  "once/each-period",
			Rule:  "If several Clients call Repeat, its runs do not overlap, and no period that is done runs again. A period without a successful run is reported as skipped.",
			needs: all(marks),
			waits: true,
			run:   (*env).repeat,
		},
		{
			Name:  "once/shared-attempts",
			Rule:  "The attempts of Repeat are counted across Clients, and a period that has used up those of WithMaxAttempts is reported as skipped.",
			needs: all(marks, lists),
			run:   (*env).shareAttempts,
		},
		{
			Name:  "once/wrong-clock",
			Rule:  "A period that Repeat has run too early stays done. One that it has skipped too early still runs, once.",
			needs: all(marks, lists),
			run:   (*env).repeatWithAWrongClock,
		},
	}
}

// from is a schedule that has no periods before its start. So Repeat has no earlier ones to look up.
type from struct {
	start time.Time
	every distlock.Schedule
}

func (s from) Next(t time.Time) time.Time {
	if t.Before(s.start) {
		t = s.start
	}
	return s.every.Next(t)
}

// repeat lets the first run of a job fail for as long as its period lasts, and ends when that is reported and three
// runs have succeeded. The report may come last: a Client that has started during the first period takes the job for
// a new one, and so only the one that has failed knows of that period.
func (e *env) repeat() {
	period := max(e.ttl/5, 100*time.Millisecond).Truncate(time.Millisecond) // Repeat needs several round trips for each
	ctx, stop := e.withTimeout()
	defer stop()
	name := e.name("job")
	var mu sync.Mutex
	var failing time.Time
	var done []string
	skipped := map[string]bool{}
	nameOf := func(due time.Time) string { return name + "/" + due.Format(time.RFC3339Nano) }
	observer := distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
		mu.Lock()
		defer mu.Unlock()
		if ev.Kind == distlock.EventSkipped {
			skipped[ev.Name] = true
		}
		if ev.Kind == distlock.EventDone && ev.Held > 0 {
			done = append(done, ev.Name)
		}
		if len(done) >= 3 && skipped[nameOf(failing)] {
			stop()
		}
	})
	var runners exclusion.Holders
	job := func(_ context.Context, _ *distlock.Lock, due time.Time) error {
		if runners.Enter() != nil {
			e.reportOverlap(name, "two runs overlap")
		}
		defer runners.Leave()
		time.Sleep(period / 10) // so that the others ask meanwhile
		mu.Lock()
		defer mu.Unlock()
		if slices.Contains(done, nameOf(due)) {
			e.Errorf("%s runs again after it was done", nameOf(due))
		}
		if failing = cmp.Or(failing, due); due.Equal(failing) {
			return errors.New("the job has failed")
		}
		return nil
	}
	schedule := from{time.Now(), distlock.Every(period)}
	var wg sync.WaitGroup
	for range 3 {
		l := e.locker(observer)
		wg.Go(func() {
			if err := distlock.Repeat(ctx, l, name, schedule, job); err != nil {
				e.Errorf("Repeat: %v, want nil after the end of its context", err)
			}
		})
	}
	wg.Wait()
	mu.Lock()
	defer mu.Unlock()
	if len(done) < 3 {
		e.unlessStalledInWait().Fatalf("only these periods were done: %q", done)
	}
	if !skipped[nameOf(failing)] {
		e.Errorf("%s has failed, but was not reported as skipped", nameOf(failing))
	}
}

// times is a schedule that ends.
type times []time.Time

func (s times) Next(t time.Time) time.Time {
	if i := slices.IndexFunc(s, t.Before); i >= 0 {
		return s[i]
	}
	return time.Time{}
}

// dueJob returns a schedule whose last period has begun. It marks the period before as done, so the job is not new.
func (e *env) dueJob(name string) times {
	now := time.Now().UTC()
	schedule := times{now.Add(-time.Hour), now.Add(-time.Minute)}
	e.once(e.locker(), name+"/"+schedule[0].Format(time.RFC3339Nano), markKeep)
	return schedule
}

// runsOf calls Repeat with a new Client until it has done what is due, and returns the periods that it has run. With
// interrupt, the context ends in the first run.
func (e *env) runsOf(name string, s distlock.Schedule, interrupt bool) (runs []time.Time) {
	ctx, stop := e.withTimeout()
	defer stop()
	var failed atomic.Bool // so Repeat will take its lock again
	l := e.locker(distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
		if ev.Kind == distlock.EventStopped && ev.Err != nil {
			failed.Store(true)
		} else if ev.Kind == distlock.EventReleased && ev.Name == name && !failed.Swap(false) {
			stop()
		}
	}))
	err := distlock.Repeat(ctx, l, name, s, func(_ context.Context, _ *distlock.Lock, due time.Time) error {
		if runs = append(runs, due); interrupt {
			stop()
		}
		return nil
	})
	if err != nil {
		e.Errorf("Repeat: %v", err)
	}
	return runs
}

func (e *env) interruptJobs() {
	name := e.name("single")
	ctx, stop := e.withTimeout()
	ran, err := distlock.Once(ctx, e.locker(), name, markKeep, func(context.Context, *distlock.Lock) error { stop(); return nil })
	if stop(); !ran || !errors.Is(err, context.Canceled) {
		e.unlessStalled().Errorf("Once of a job whose context ends: %v, %v; want true and context.Canceled", ran, err)
	}
	if !e.once(e.locker(), name, markKeep) {
		e.Error("the job of Once counts as done")
	}

	name = e.name("periodic")
	schedule := e.dueJob(name)
	if runs := append(e.runsOf(name, schedule, true), e.runsOf(name, schedule, false)...); len(runs) != 2 {
		e.unlessStalledInWait().Errorf("Repeat has run %v, want the interrupted period twice", runs)
	}
}

func (e *env) repeatWithAWrongClock() {
	name := e.name("job")
	schedule := e.dueJob(name)
	present, future := schedule[1], schedule[1].Add(time.Hour)
	ahead := repeat.WithClock{Schedule: append(schedule, future), Now: func() time.Time { return time.Now().Add(2 * time.Hour) }}
	var runs []time.Time
	for _, s := range []distlock.Schedule{ahead, ahead.Schedule, ahead.Schedule, ahead} {
		runs = append(runs, e.runsOf(name, s, false)...)
	}
	if want := []time.Time{future, present}; !slices.EqualFunc(runs, want, time.Time.Equal) {
		e.unlessStalledInWait().Errorf("Repeat has run %v, want %v", runs, want)
	}
}

// shareAttempts starts one Client after the other. Each shuts down during its attempt, after which there is no pause.
func (e *env) shareAttempts() {
	const limit = 2
	name := e.name("job")
	schedule := e.dueJob(name)
	var skipped atomic.Bool
	observer := distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
		if ev.Kind == distlock.EventSkipped {
			skipped.Store(true)
		}
	})
	attempts := 0
	for range limit + 1 {
		ctx, stop := e.withTimeout()
		err := distlock.Repeat(ctx, e.locker(observer), name, schedule, func(context.Context, *distlock.Lock, time.Time) error {
			attempts++
			stop()
			return ctx.Err()
		}, distlock.WithMaxAttempts(limit))
		if stop(); err != nil {
			e.Errorf("Repeat: %v", err)
		}
	}
	if attempts != limit || !skipped.Load() {
		e.unlessStalledInWait().Fatalf("%d attempts with a limit of %d; reported as skipped: %v", attempts, limit, skipped.Load())
	}
}

// once runs an empty job, and reports whether it was run. It retries after network errors.
func (e *env) once(l distlock.Locker, name string, keep time.Duration) (ran bool) {
	e.retry("Once", func() error {
		r, err := distlock.Once(e.ctx, l, name, keep, func(context.Context, *distlock.Lock) error { return nil })
		ran = ran || r
		return err
	})
	return ran
}

func lead() []Case {
	return []Case{
		{
			Name: "lead/hands-over",
			Rule: "One Client leads at a time. When the leader stops, the next one leads, with a larger token.",
			run: func(e *env) {
				const candidates = 3
				name := e.name("leader")
				var f fence
				elected := make(chan context.CancelFunc)
				var leaders exclusion.Holders
				var wg sync.WaitGroup
				for _, l := range e.lockers(candidates) {
					ctx, stop := e.withTimeout()
					wg.Go(func() {
						defer stop()
						err := distlock.Lead(ctx, l, name, func(ctx context.Context, lock *distlock.Lock) error {
							if leaders.Enter() != nil {
								e.reportOverlap(name, "two Clients lead")
							}
							if e.caps.Fencing {
								f.next(e, lock.Token())
							}
							select {
							case elected <- stop:
							case <-ctx.Done():
							}
							<-ctx.Done()
							leaders.Leave()
							return ctx.Err()
						})
						if err != nil {
							e.Errorf("Lead: %v, want nil after the end of its context", err)
						}
					})
				}
				rival := e.locker()
				for range candidates {
					var stop context.CancelFunc
					select {
					case stop = <-elected:
					case <-e.ctx.Done():
						wg.Wait()
						e.Fatalf("no Client has become the leader")
					}
					// The other candidates may not have asked yet.
					if lock, err := e.try(e.ctx, rival, name); err == nil {
						e.reportOverlap(name, "a rival got the leader's lock")
						_ = lock.Unlock()
					}
					stop()
				}
				wg.Wait()
			},
		},
		{
			Name:  "lead/after-a-loss",
			Rule:  "A leader that has lost the lock stops, and stands for election again.",
			needs: all(expires),
			waits: true,
			run: func(e *env) {
				l, name := e.shortLocker(), e.name("leader")
				ctx, stop := e.withTimeout()
				terms := 0
				err := distlock.Lead(ctx, l, name, func(ctx context.Context, lock *distlock.Lock) error {
					if terms++; terms == 2 {
						stop()
						return nil
					}
					e.expire(name)
					e.lost(lock)
					<-ctx.Done()
					return ctx.Err()
				})
				if err != nil || terms != 2 {
					e.Errorf("Lead returned %v after %d terms, want nil after 2", err, terms)
				}
			},
		},
		{
			Name:  "lead/watch",
			Rule:  "Watch reports the present holder, and each change.",
			needs: all(inspects),
			waits: true,
			run: func(e *env) {
				a, name := e.locker(), e.name("leader")
				lk := e.take(a, name, distlock.WithMetadata("first"))
				ctx, cancel := e.withTimeout()
				defer cancel()
				var seen []string
				for info, err := range e.locker().Watch(ctx, name) {
					if err != nil {
						continue // a network error
					}
					seen = append(seen, info.Metadata)
					switch info.Metadata {
					case "first":
						e.unlock(lk)
					case "":
						lk = e.take(a, name, distlock.WithMetadata("second"))
					case "second":
						cancel()
					}
				}
				if !slices.Equal(seen, []string{"first", "", "second"}) {
					e.Errorf("Watch reported the holders %q", seen)
				}
			},
		},
	}
}
