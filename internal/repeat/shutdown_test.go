package repeat_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/test/coretest"
)

// shutdowns are the ways in which the main function of a service ends a replica.
var shutdowns = map[string]func(cancel, wait, closeClient func()){
	"waits for Repeat":  func(cancel, wait, closeClient func()) { cancel(); wait(); closeClient() },
	"does not wait":     func(cancel, _, closeClient func()) { cancel(); closeClient() },
	"only closes":       func(_, _, closeClient func()) { closeClient() },
	"closes, then ends": func(cancel, _, closeClient func()) { closeClient(); cancel() },
}

// A service has replicas with a healthy nightly job, which is due at minute 1.
type service struct {
	*env
	takes, stopsIn time.Duration // of the job
	opts           []distlock.LockOption
	shutdown       string

	events coretest.Events
	mu     sync.Mutex
	pauses []time.Duration // between attempts
	ended  time.Time       // the last attempt
}

func (s *service) job(ctx context.Context, _ *distlock.Lock, _ time.Time) error {
	s.mu.Lock()
	if !s.ended.IsZero() {
		s.pauses = append(s.pauses, time.Since(s.ended))
	}
	s.mu.Unlock()
	err := takes(s.takes, 0)(ctx, 0)
	s.mu.Lock()
	s.ended = time.Now()
	s.mu.Unlock()
	if err != nil {
		time.Sleep(s.stopsIn)
	}
	return err
}

func (s *service) start() (stop func()) {
	c := s.Locker("", distlock.WithTTL(30*time.Second), distlock.WithObserver(s.events.Observe))
	ctx, cancel := context.WithCancel(bg)
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		if err := distlock.Repeat(ctx, c, "job", every{day, 1}, s.job, s.opts...); !errors.Is(err, distlock.ErrClosed) {
			s.Is(err, nil)
		}
	}()
	wait := func() { <-returned }
	s.Cleanup(func() { cancel(); wait() })
	return func() { shutdowns[s.shutdown](cancel, wait, func() { _ = c.Close() }) } // it reports a job that stops too slowly
}

// deploy replaces a replica every 30 s during the run, and waits until the run can be over.
func (s *service) deploy(order []int) {
	var stops []func()
	for range order {
		stops = append(stops, s.start())
	}
	time.Sleep(2 * time.Minute)
	for _, i := range order {
		s.start()
		time.Sleep(30 * time.Second)
		stops[i]()
	}
	time.Sleep(s.takes + time.Minute)
}

// The run moves to the replica that has waited longest, which is another old one.
func TestRollingDeploys(t *testing.T) {
	names := slices.Sorted(maps.Keys(shutdowns))
	for seed := range max(*deploySeeds, 12) {
		coretest.Bubble(t, kind{}, func(e *env) {
			dice := rand.New(rand.NewPCG(seed, 0))
			replicas := 3 + dice.IntN(8)
			s := &service{env: e, takes: 7 * time.Minute, shutdown: names[seed%4], stopsIn: []time.Duration{0, 4 * time.Second, 20 * time.Second}[seed/4%3]}
			s.opts = []distlock.LockOption{distlock.WithMaxAttempts(replicas + 1)}
			s.deploy(dice.Perm(replicas))

			story := fmt.Sprintf("seed %d: %d replicas, main %s, the job stops in %v", seed, replicas, s.shutdown, s.stopsIn)
			left := s.stopsIn > 7*time.Second && s.shutdown != "waits for Repeat" // Close leaves the lock to expire
			longest := s.stopsIn + soon
			if left {
				longest = 33 * time.Second
			}
			if len(s.events.Of(distlock.EventDone)) != 1 || len(s.pauses) == 0 || slices.Min(s.pauses) < s.stopsIn || slices.Max(s.pauses) > longest {
				e.Errorf("%s: %d runs are done, after pauses of %v", story, len(s.events.Of(distlock.EventDone)), s.pauses)
			}
			warnings := slices.DeleteFunc(s.events.All(), func(ev distlock.Event) bool {
				slow := s.stopsIn > 0 && ev.Kind == distlock.EventLost
				return ev.Level() < slog.LevelWarn || slow || left && ev.Kind == distlock.EventWarning && ev.Name == ""
			})
			if len(warnings) != 1 { // that the job is new
				e.Errorf("%s: the warnings are %v", story, warnings)
			}
		})
	}
}

func TestRunThatCloseInterruptsIsNotDone(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		c := e.Locker("a")
		time.AfterFunc(70*time.Second, func() { e.Is(c.Close(), nil) })
		e.Is(distlock.Repeat(bg, c, "job", every{day, 1}, func(ctx context.Context, _ *distlock.Lock, _ time.Time) error {
			<-ctx.Done()
			if lost, ok := errors.AsType[*distlock.LostError](context.Cause(ctx)); !ok || lost.Reason != distlock.ReasonClosed {
				e.Errorf("the cause is %v", context.Cause(ctx))
			}
			return nil
		}), distlock.ErrClosed)
		f, _ := nightly(e, func(context.Context, int) error { return nil })
		f.start("b", 0)
		f.until(1.2, "done 1")
	})
}

// Such errors come from gRPC, or from a command that is killed.
func TestErrorAtAShutdownCausesNoPause(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		time.Sleep(30 * time.Second)
		calls := 0
		for range 5 {
			ctx, cancel := context.WithTimeout(bg, time.Minute)
			e.Is(distlock.Repeat(ctx, e.Locker("a"), "job", every{day, 1}, func(context.Context, *distlock.Lock, time.Time) error {
				calls++
				cancel()
				return errBadRow
			}), errBadRow)
			cancel()
		}
		if e.Took(coretest.Midnight, time.Minute, time.Minute+soon); calls != 5 {
			e.Errorf("%d attempts", calls)
		}
	})
}

func TestRunProlongsCloseOnlyByItsTimeToStop(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		s := &service{env: e, takes: time.Hour, stopsIn: time.Minute}
		c := e.Locker("a", coretest.ShortReleaseTimeout())
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { e.Is(distlock.Repeat(bg, c, "job", every{day, 1}, s.job), distlock.ErrClosed) })
		time.Sleep(70 * time.Second)
		defer e.Store.Partition("a")()
		began := time.Now()
		if c.Close() == nil {
			e.Error("Close has not reported the run")
		}
		e.Took(began, 5*time.Second, 5*time.Second+coretest.ShortTimeout)
	})
}

// The server restarts with all its data during a run, and grants no lock for a minute. The run keeps its lock.
func TestRunIsMarkedDuringAPause(t *testing.T) {
	for name, test := range map[string]struct {
		shutdown string
		opts     []distlock.LockOption
	}{
		"shutdown":    {shutdown: "waits for Repeat"},
		"Close":       {shutdown: "only closes"},
		"WithMaxHold": {opts: []distlock.LockOption{distlock.WithMaxHold(20 * time.Second)}},
	} {
		t.Run(name, func(t *testing.T) {
			coretest.Each(t, func(e *env) {
				s := &service{env: e, takes: 10 * time.Second, opts: test.opts, shutdown: test.shutdown}
				stop := s.start()
				time.Sleep(65 * time.Second)
				s.start()
				e.Pause(time.Minute, false)
				time.Sleep(10 * time.Second)
				if done := len(s.events.Of(distlock.EventDone)); done != 1 {
					e.Errorf("%d runs are marked during the pause, want 1", done)
				}
				if test.shutdown != "" {
					stop()
				}
				if time.Sleep(5 * time.Minute); len(s.pauses) > 0 {
					e.Errorf("the period has run %d times", len(s.pauses)+1)
				}
			})
		})
	}
}
