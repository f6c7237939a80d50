package conformance

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock"
)

func underLoad() []Case {
	return []Case{
		{
			Name:  "load/starts-in-an-outage",
			Rule:  "A Client that starts during an outage recovers over a slow connection, while calls with short waits keep arriving.",
			needs: all(delays, partitions),
			waits: true,
			run:   func(e *env) { e.recovers(e.locker(), e.bearableLoad(e.locker())) },
		},
		{
			Name:  "load/recovers-from-an-outage",
			Rule:  "A Client that was in use before an outage recovers over a slow connection, while calls with short waits keep arriving.",
			needs: all(delays, partitions),
			waits: true,
			run: func(e *env) {
				a := e.locker()
				e.recovers(a, e.bearableLoad(a))
			},
		},
		{
			Name:  "load/burst-on-a-held-lock",
			Rule:  "If many goroutines of a Client call TryLock for a lock that another Client holds, all get ErrHeld, and they share requests.",
			needs: all(delays),
			waits: true,
			run: func(e *env) {
				const calls = 64
				var refusals, requests atomic.Int64
				a, name := e.locker(distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
					if ev.Kind == distlock.EventFailed && errors.Is(ev.Err, distlock.ErrHeld) {
						requests.Add(int64(ev.Attempts))
						refusals.Add(1)
					}
				})), e.name("x")
				e.lock(e.locker(), name)
				e.unlock(e.lock(a, e.name("first")))
				defer e.slowDown(a)()
				e.dependOn(calls / 2 * e.linkDelay()) // calls that begin a round trip apart cannot share one
				locks := make([]*distlock.Lock, calls)
				errs := burst(calls, func(i int) (err error) {
					locks[i], err = e.try(e.ctx, a, name)
					return err
				})
				for i, err := range errs {
					e.wantRefusal(name, locks[i], err)
				}
				e.eventually("each call has sent EventFailed", func() bool { return refusals.Load() == calls })
				if n := requests.Load(); n > calls/2 {
					e.unlessStalled().Errorf("%d calls at once have sent %d requests, want at most %d", calls, n, calls/2)
				}
			},
		},
		{
			Name:  "load/short-release-timeout",
			Rule:  "The release timeout limits only the wait of Unlock. If it is shorter than a round trip, the lock is still released long before it would expire.",
			needs: all(delays),
			waits: true,
			run: func(e *env) {
				a, b, name := e.locker(distlock.WithReleaseTimeout(time.Nanosecond)), e.locker(), e.name("x")
				e.unlock(e.lock(b, name))
				lk := e.lock(a, name)
				defer e.slowDown(a)()
				half := time.Until(lk.ValidUntil()) / 2
				_ = lk.Unlock() // it cannot know the outcome yet
				e.lock(b, name, distlock.WithWait(half))
			},
		},
	}
}

// linkDelay is the delay of a slow connection.
func (e *env) linkDelay() time.Duration { return min(40*time.Millisecond, e.ttl/24) }

// slowDown gives l a slow connection until stop is called.
func (e *env) slowDown(l *distlock.Client) (stop func()) {
	e.Helper()
	return sync.OnceFunc(e.h.(Delayer).Delay(e.unlessStalled(), l, e.linkDelay()))
}

// burst makes n calls at once, and returns their errors.
func burst(n int, call func(i int) error) []error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = call(i) })
	}
	wg.Wait()
	return errs
}

// lockBriefly acquires and releases a lock. It returns the error of Lock.
func lockBriefly(ctx context.Context, l *distlock.Client, name string, deadline time.Time) error {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	lk, err := l.Lock(ctx, name)
	if err == nil {
		_ = lk.Unlock() // the name is not used again
	}
	return err
}

// A callStream describes calls that arrive whether or not the earlier ones have returned.
type callStream struct{ interval, wait time.Duration }

// bearableLoad returns at most half the load that l has served over a slow connection. A fixed rate
// would overload a busy machine, or a correct driver that sends one request at a time.
func (e *env) bearableLoad(l *distlock.Client) callStream {
	e.Helper()
	const calls = 16
	e.unlock(e.lock(l, e.name("first")))
	defer e.slowDown(l)()
	began := time.Now()
	if err := errors.Join(burst(calls, func(i int) error {
		return lockBriefly(e.ctx, l, e.name("burst"+strconv.Itoa(i)), began.Add(e.stretch(waitTimeout)))
	})...); err != nil {
		e.unlessStalledInWait().Fatalf("Lock of free locks over a slow connection: %v", err)
	}
	took := time.Since(began)
	return callStream{interval: max(2*took/calls, 10*time.Millisecond), wait: max(2*took, time.Second)}
}

// recovers cuts l off while it gets a stream of calls for new names. When calls of all ages are waiting,
// it ends the outage. Then many calls in a row must succeed.
func (e *env) recovers(l *distlock.Client, s callStream) {
	e.Helper()
	stopDelay := e.slowDown(l)
	defer stopDelay()
	heal := e.partition(l)

	var failures, inARow atomic.Int64
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(e.ctx)
	defer cancel()
	calls.Go(func() {
		// The deadlines follow a schedule. Otherwise a stall would leave a gap in which any Client recovers.
		for i, due := 0, time.Now(); ctx.Err() == nil; i, due = i+1, due.Add(s.interval) {
			calls.Go(func() {
				if lockBriefly(ctx, l, e.name(strconv.Itoa(i)), due.Add(s.wait)) == nil {
					inARow.Add(1)
				} else {
					failures.Add(1)
					inARow.Store(0)
				}
			})
			select {
			case <-time.After(time.Until(due.Add(s.interval))):
			case <-ctx.Done():
			}
		}
	})

	e.eventually("calls fail in the outage", func() bool { return failures.Load() >= 5 })
	heal()
	stopDelay() // heal may or may not have ended the delay
	defer e.slowDown(l)()
	waiting := int64(s.wait / s.interval) // later calls must succeed too
	e.eventually("the calls succeed again after the outage", func() bool { return inARow.Load() >= waiting+10 })
}
