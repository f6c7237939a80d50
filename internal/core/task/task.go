// Package task runs work in the background, for the core and the backends. It calls only what it is given.
//
//   - A [Call] is one function whose caller can stop waiting.
//   - A [Shared] makes one attempt at a time for many callers, and pauses between attempts.
//   - A [Race] tries several addresses, each with a head start.
//   - A [Group] owns what a Client's Close waits for, and the contexts of calls to the driver. A [Tracker] counts the
//     work of a driver.
//   - A [Backoff] and a [Breaker] space out retries.
package task

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/clock"
)

const (
	// MaxCall limits calls of the driver that have no shorter limit.
	MaxCall = 5 * time.Second
	// Grace is how long a driver has to return after its context has ended. Its error says more than ours.
	Grace = 20 * time.Millisecond
)

// A Group is the work of one Client. It closes in two steps: BeginClose, then EndClose.
type Group struct {
	Backoff func(n int) time.Duration // the pause before retry n, from 0; replaced only by tests

	clock                *clock.Clock
	server               fmt.Stringer    // nil if the driver does not tell its address
	open, alive          context.Context // until BeginClose, and until EndClose
	beginClose, endClose context.CancelFunc
	active               atomic.Int64
	idle                 chan struct{} // signals that active has been 0
}

// NewGroup returns a Group whose errors name the server of d.
func NewGroup(c *clock.Clock, d driver.Driver) *Group {
	g := &Group{Backoff: retryPause, clock: c, idle: make(chan struct{}, 1)}
	g.server, _ = d.(fmt.Stringer)
	g.alive, g.endClose = context.WithCancel(context.Background())
	g.open, g.beginClose = context.WithCancel(g.alive)
	return g
}

// Add registers work. Wait waits until Done is called for it.
func (g *Group) Add() { g.active.Add(1) }

// Done ends the work that Add has registered.
func (g *Group) Done() {
	if g.active.Add(-1) == 0 && g.Closing() {
		select {
		case g.idle <- struct{}{}:
		default:
		}
	}
}

// Go runs f in a goroutine that Wait waits for.
func (g *Group) Go(f func()) {
	g.Add()
	go func() {
		defer g.Done()
		f()
	}()
}

// BeginClose ends the Requests of callers, and wakes all Sleepers, which find that g is Closing.
func (g *Group) BeginClose() {
	g.beginClose()
	g.clock.WakeAll()
}

// Wait waits for all work, but not past the time until. Call it after BeginClose.
func (g *Group) Wait(until time.Time) {
	limit := time.NewTimer(time.Until(until))
	defer limit.Stop()
	for g.active.Load() > 0 {
		select {
		case <-g.idle:
		case <-limit.C:
			return
		}
	}
}

// EndClose also ends the Requests of the background, and stops the clock.
func (g *Group) EndClose() {
	g.endClose()
	g.clock.Close()
}

// Closing reports whether BeginClose was called.
func (g *Group) Closing() bool { return g.open.Err() != nil }

// Closed reports whether EndClose was called.
func (g *Group) Closed() bool { return g.alive.Err() != nil }

// A Late is a call of the driver that has not returned in time.
type Late = Call[struct{}]

// Call runs f, which calls the driver, and returns its error. Some client libraries do not return when
// ctx ends. Then Call returns an error soon after, f goes on, and late will have its result.
// Otherwise late is nil. So read what f writes only after a nil error.
func (g *Group) Call(ctx context.Context, f func(context.Context) error) (late *Late, err error) {
	g.Add()
	call := Start(func() (struct{}, error) {
		defer g.Done()
		return struct{}{}, f(ctx)
	})
	select {
	case <-call.Done():
		return nil, call.Err()
	case <-ctx.Done():
	}
	select {
	case <-call.Done():
		return nil, call.Err()
	case <-time.After(Grace):
	}
	return call, g.noAnswer(ctx)
}

// noAnswer returns the error of a call whose context has ended.
func (g *Group) noAnswer(ctx context.Context) error {
	if g.server != nil {
		return fmt.Errorf("no answer from %v: %w", g.server, ctx.Err())
	}
	return fmt.Errorf("no answer: %w", ctx.Err())
}

// IsPermanent reports whether retrying cannot fix err.
func IsPermanent(err error) bool {
	_, ok := errors.AsType[*driver.PermanentError](err)
	return ok
}

// A LoginError stands for driver.ErrLogin, but has only the text of Err.
type LoginError struct{ Err error }

func (e *LoginError) Error() string { return e.Err.Error() }
func (e *LoginError) Unwrap() error { return e.Err }

// Is makes e match driver.ErrLogin.
func (e *LoginError) Is(target error) bool { return target == driver.ErrLogin }

// IsLogin reports whether err matches driver.ErrLogin.
func IsLogin(err error) bool { return errors.Is(err, driver.ErrLogin) }

// Sleep waits for d or the end of ctx. It returns false if ctx has ended.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func retryPause(n int) time.Duration {
	return Jitter(Backoff{First: 4 * time.Millisecond, Max: 200 * time.Millisecond, Factor: 2}.Pause(n))
}

// Interrupted reports whether err says only that a function has stopped because ctx has ended.
func Interrupted(ctx context.Context, err error) bool {
	return ctx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Cause(ctx)))
}
