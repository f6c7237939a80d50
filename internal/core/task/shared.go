package task

import (
	"context"
	"sync"
	"time"
)

// Shared is work that many callers need at the same moment, such as a login or the search for a new primary. It makes one
// attempt at a time, gives its result to all callers, and pauses before the next. So the load on a server that is in
// trouble does not grow with the number of callers.
//
// An attempt runs in the background, and belongs to no caller. If it ended with its first caller, it would never finish
// in a stream of callers that have little time left.
//
// The zero value makes no pauses. Set the fields before the first use.
type Shared[T any] struct {
	// PauseUntil returns the time at which the attempt after last may begin. It must not call methods of the Shared.
	PauseUntil func(last *Attempt[T]) time.Time

	// Stale is the age at which an attempt no longer keeps the next from beginning, since it may hang on a dead
	// connection. The default is no limit.
	Stale time.Duration

	// Go starts the goroutine of an attempt, if somebody must wait for it at Close.
	Go func(func())

	mu      sync.Mutex
	running *Attempt[T] // the one that new callers join; nil if there is none
	last    *Attempt[T] // the latest to end; nil before the first
}

// An Attempt is one run of the work of a Shared.
type Attempt[T any] struct {
	Call[T]
	Began time.Time // after its pause, so it may be in the future
	Ended time.Time // valid once Done is closed
}

// Join returns the running attempt. If there is none, it begins one, which waits for the end of the pause and then calls
// work. The end of ctx only cuts that pause short.
func (s *Shared[T]) Join(ctx context.Context, work func() (T, error)) *Attempt[T] {
	return s.JoinUnless(ctx, func(*Attempt[T]) bool { return false }, work)
}

// Try is like Join, but during a pause it begins nothing, and returns the last attempt.
func (s *Shared[T]) Try(work func() (T, error)) *Attempt[T] {
	pausing := func(*Attempt[T]) bool { return s.running == nil && s.restOfPause() > 0 }
	return s.JoinUnless(context.Background(), pausing, work)
}

// Trigger is like Try, for work that has no result.
func (s *Shared[T]) Trigger(work func()) *Attempt[T] {
	return s.Try(func() (none T, _ error) {
		work()
		return none, nil
	})
}

// JoinUnless is like Join, but returns the last attempt that has ended if that is good enough for the caller.
// goodEnough must not call methods of s.
func (s *Shared[T]) JoinUnless(ctx context.Context, goodEnough func(last *Attempt[T]) bool, work func() (T, error)) *Attempt[T] {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last != nil && goodEnough(s.last) {
		return s.last
	}
	if s.running == nil || s.isStale(s.running) {
		s.running = s.begin(ctx, work)
	}
	return s.running
}

// Last returns the attempt that has ended last, or nil if none has.
func (s *Shared[T]) Last() *Attempt[T] {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}

// abandon keeps new callers from joining a.
func (s *Shared[T]) abandon(a *Attempt[T]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running == a {
		s.running = nil
	}
}

func (s *Shared[T]) isStale(a *Attempt[T]) bool { return s.Stale > 0 && time.Since(a.Began) > s.Stale }

func (s *Shared[T]) restOfPause() time.Duration {
	if s.last == nil || s.PauseUntil == nil {
		return 0
	}
	return max(time.Until(s.PauseUntil(s.last)), 0)
}

func (s *Shared[T]) begin(ctx context.Context, work func() (T, error)) *Attempt[T] {
	pause := s.restOfPause()
	a := &Attempt[T]{done: make(chan struct{}), Began: time.Now().Add(pause)}
	run := func() {
		if pause > 0 {
			Sleep(ctx, pause)
		}
		a.value, a.err = work()
		s.finish(a)
	}
	if s.Go != nil {
		s.Go(run)
	} else {
		go run()
	}
	return a
}

// finish wakes the callers of a only when it has become the last attempt. So one that tries again gets a new attempt.
func (s *Shared[T]) finish(a *Attempt[T]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a.Ended = time.Now()
	s.last = a
	if s.running == a {
		s.running = nil
	}
	close(a.done)
}
