package distlock

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/lib/core/task"
)

// A serverCheck calls the driver's Check for one caller at a time, until it has succeeded once. It does not retry.
type serverCheck struct {
	check   func(context.Context) error
	tasks   *task.Group
	passed  atomic.Bool
	running chan struct{}         // has an element while a check is running
	lastErr atomic.Pointer[error] // nil before the first check
}

// run checks the server unless that was done before. Concurrent callers wait for the running check.
func (s *serverCheck) run(wait *task.Request) error {
	if s.passed.Load() {
		return nil
	}
	select {
	case s.running <- struct{}{}:
		defer func() { <-s.running }()
	case <-wait.Done():
		if last := s.lastErr.Load(); last != nil {
			return errors.Join(wait.Err(), *last)
		}
		return wait.Err()
	}
	if s.passed.Load() {
		return nil
	}
	ctx := wait.Until(time.Now().Add(task.MaxCall))
	defer ctx.Cancel()
	_, err := s.tasks.Call(ctx, s.check)
	s.passed.Store(err == nil)
	s.lastErr.Store(&err)
	return err
}
