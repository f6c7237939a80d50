package task

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// staleSetup is the age of an attempt at which new callers make another. It may hang on a dead connection.
	staleSetup = 2 * time.Second
	// setupGap is the least time from the start of a failed attempt to the next. Otherwise a stream of callers would
	// flood a server that refuses connections.
	setupGap = 50 * time.Millisecond
)

// A Setup is a call of the driver that must succeed once, such as the check of a server or the opening of a session.
// Its callers share the attempts. One that gives up learns why the attempts fail.
type Setup struct {
	group     *Group
	attempts  Shared[struct{}]
	succeeded chan struct{} // closed when any attempt has succeeded, even a stale one
	succeed   func()

	mu      sync.Mutex
	current *setupAttempt // the latest that a caller has joined
}

type setupAttempt struct {
	*Attempt[struct{}]
	request *Request
	waiters int // guarded by Setup.mu
}

// NewSetup returns a Setup whose attempts g waits for.
func (g *Group) NewSetup() *Setup {
	s := &Setup{group: g, succeeded: make(chan struct{})}
	s.succeed = sync.OnceFunc(func() { close(s.succeeded) })
	s.attempts = Shared[struct{}]{PauseUntil: afterFailedSetup, Stale: staleSetup, Go: g.Go}
	return s
}

func afterFailedSetup(last *Attempt[struct{}]) time.Time {
	if err := last.Err(); err == nil || IsPermanent(err) { // callers do not retry after a permanent error
		return last.Began
	}
	return last.Began.Add(setupGap)
}

// Do calls f, which calls the driver, unless it is running already. It waits for the result, or the end of wait.
func (s *Setup) Do(wait *Request, f func(context.Context) error) error {
	a := s.join(wait, f)
	select {
	case <-a.Done():
		return a.Err()
	case <-s.succeeded:
		return nil
	case <-wait.Done():
	}
	canceled, lastErr := s.leave(a)
	switch {
	case canceled:
		return a.Err() // within Grace
	case IsPermanent(lastErr):
		return fmt.Errorf("%w; the last error was: %v", s.group.noAnswer(wait), lastErr) //nolint:errorlint // its cause may have been fixed
	case lastErr != nil:
		return fmt.Errorf("%w; the last error was: %w", s.group.noAnswer(wait), lastErr)
	}
	return s.group.noAnswer(wait)
}

func (s *Setup) join(wait *Request, f func(context.Context) error) *setupAttempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	request := s.group.Request(wait.Values(), time.Now().Add(MaxCall)) // it costs nothing unless a new attempt uses it
	attempt := s.attempts.Join(request, func() (struct{}, error) {
		defer request.Cancel()
		_, err := s.group.Call(request, f)
		if err == nil {
			s.succeed()
		}
		return struct{}{}, err
	})
	if s.current == nil || s.current.Attempt != attempt {
		s.current = &setupAttempt{Attempt: attempt, request: request}
	}
	s.current.waiters++
	return s.current
}

// leave cancels a if nobody waits for it and no error is known yet. Some client libraries say why they
// cannot connect only when they are canceled.
func (s *Setup) leave(a *setupAttempt) (canceled bool, lastErr error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a.waiters--
	if last := s.attempts.Last(); last != nil {
		lastErr = last.Err()
	}
	if a.waiters > 0 || lastErr != nil {
		return false, lastErr
	}
	s.attempts.abandon(a.Attempt)
	a.request.Cancel()
	return true, nil
}
