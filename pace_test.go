package distlock_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/lib/core/throttle"
	"example.com/distlock/internal/lib/memserver"
)

func TestCanceledRetriesDoNotOpenTheBreaker(t *testing.T) {
	bubble(t, kinds["poll"], func(e *env) {
		l := e.locker("a")
		for i := range 50 {
			name := strconv.Itoa(i)
			e.inject(memserver.Fault{Op: memserver.Acquire, Lock: name, Kind: memserver.FailBefore})
			e.inject(memserver.Fault{Op: memserver.Acquire, Lock: name, Kind: memserver.SlowReply, Delay: 50 * time.Millisecond})
			ctx, hangUp := context.WithCancel(bg)
			time.AfterFunc(20*time.Millisecond, hangUp)
			_, err := l.Lock(ctx, name)
			e.is(err, context.Canceled)
		}
		e.inject(memserver.Fault{Op: memserver.Acquire, Kind: memserver.FailBefore, Times: 3})
		start := time.Now()
		e.unlock(e.lock(l, "n"))
		e.took(start, 0, (4+8+16)*time.Millisecond)
	})
}

// A lateContext ends a moment after its deadline, as any context may on a busy machine.
type lateContext struct{ context.Context }

func (c lateContext) Deadline() (time.Time, bool) {
	end, ok := c.Context.Deadline()
	return end.Add(-time.Millisecond), ok
}

func TestUnsentCallReportsItsDeadline(t *testing.T) {
	bubble(t, kinds["poll"], func(e *env) {
		l := e.locker("a", distlock.WithTTL(time.Minute))
		e.unlock(e.lock(l, "first"))
		defer e.inject(memserver.Fault{Op: memserver.Acquire, Kind: memserver.SlowReply, Delay: time.Hour, Times: -1}).Resume()
		errs := make([]error, 100)
		var calls sync.WaitGroup
		for i := range errs {
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(bg, time.Second)
				defer cancel()
				_, errs[i] = l.TryLock(lateContext{ctx}, strconv.Itoa(i))
			})
			time.Sleep(50 * time.Millisecond)
		}
		calls.Wait()
		e.is(errors.Join(errs...), throttle.ErrBusy)
		for _, err := range errs {
			e.is(err, context.DeadlineExceeded)
		}
	})
}
