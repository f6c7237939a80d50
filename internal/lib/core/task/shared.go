package task

import (
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// staleCall is the age of a shared call at which new callers make another. It may hang on a dead connection.
	staleCall = 2 * time.Second
	// retryGap is the least time from the start of a failed call to the next. Otherwise a stream of callers would
	// flood a server that refuses connections.
	retryGap = 50 * time.Millisecond
)

// Shared is work that several callers need once, such as opening a session. It has its own time limit. With
// that of a caller, it would never finish in a stream of callers that have little time left. The zero Shared is ready.
type Shared struct {
	mu        sync.Mutex
	call      *sharedCall // that new callers wait for; nil if there is none
	lastErr   error
	retryAt   time.Time
	succeeded chan struct{} // closed when any call has; nil before the first
	once      sync.Once     // closes succeeded
}

type sharedCall struct {
	request *Request
	began   time.Time
	waiters int
	done    chan struct{}
	err     error // valid once done is closed
}

// Do calls f, which calls the driver, unless it is running already. It waits for the result, or the end of wait.
func (s *Shared) Do(g *Group, wait *Request, f func(context.Context) error) error {
	c := s.join(g, wait, f)
	select {
	case <-c.done:
		return c.err
	case <-s.succeeded:
		return nil
	case <-wait.Done():
	}
	switch canceled, lastErr := s.leave(c); {
	case canceled:
		<-c.done // within Grace
		return c.err
	case IsPermanent(lastErr):
		return fmt.Errorf("%w; the last error was: %v", g.noAnswer(wait), lastErr) //nolint:errorlint // its cause may have been fixed
	case lastErr != nil:
		return fmt.Errorf("%w; the last error was: %w", g.noAnswer(wait), lastErr)
	}
	return g.noAnswer(wait)
}

func (s *Shared) join(g *Group, wait *Request, f func(context.Context) error) *sharedCall {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.succeeded == nil {
		s.succeeded = make(chan struct{})
	}
	if now := time.Now(); s.call == nil || now.Sub(s.call.began) > staleCall {
		began := now.Add(max(0, s.retryAt.Sub(now)))
		c := &sharedCall{request: g.Request(wait.Values(), began.Add(MaxCall)), began: began, done: make(chan struct{})}
		s.call = c
		g.Go(func() {
			Sleep(c.request, time.Until(began))
			_, c.err = g.Call(c.request, f)
			s.finish(c)
		})
	}
	s.call.waiters++
	return s.call
}

// leave cancels c if nobody waits for it and no error is known yet. Some client libraries say why they
// cannot connect only when they are canceled.
func (s *Shared) leave(c *sharedCall) (canceled bool, lastErr error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.waiters--; c.waiters > 0 || s.lastErr != nil {
		return false, s.lastErr
	}
	if s.call == c {
		s.call = nil
	}
	c.request.Cancel()
	return true, nil
}

func (s *Shared) finish(c *sharedCall) {
	c.request.Cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastErr = c.err; s.call == c {
		s.call = nil
	}
	if c.err == nil {
		s.once.Do(func() { close(s.succeeded) })
	} else if !IsPermanent(c.err) { // callers do not retry after a permanent error
		s.retryAt = c.began.Add(retryGap)
	}
	close(c.done)
}
