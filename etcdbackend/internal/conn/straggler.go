package conn

import (
	"context"
	"time"

	"example.com/distlock/internal/core/task"
)

// A Straggler lets the first copy of a request wait for its reply after the caller has left. Without the reply, the
// caller would have to assume that the copy can still arrive.
type Straggler struct {
	call *task.Call[bool] // of sendOnce; nil unless the caller has left it behind
}

// sendWith is like sendOnce. But if ctx ends, s keeps the copy going until its timeout or Close. s may be nil.
func (c *Conn) sendWith(ctx context.Context, s *Straggler, timeout time.Duration, send func(context.Context) error) (timedOut bool, err error) {
	isNearby := time.Duration(c.latency.Load()) < c.Nearby
	if s == nil || isNearby {
		return c.sendOnce(ctx, timeout, send)
	}
	call := task.Start(func() (bool, error) {
		detached, cancel := bind(context.WithoutCancel(ctx), c.open)
		defer cancel()
		return c.sendOnce(detached, timeout, send)
	})
	timedOut, err = call.Wait(ctx)
	if task.Interrupted(ctx, err) {
		s.call = call
		return true, ctx.Err()
	}
	return timedOut, err
}

// LeftBehind reports whether the caller has left during the only unanswered copy. s may be nil.
func (s *Straggler) LeftBehind() bool { return s != nil && s.call != nil }

// Answered waits for the copy that was left behind, or for the end of ctx. If it returns true, no copy can reach the
// server any more. s may be nil.
func (s *Straggler) Answered(ctx context.Context) bool {
	if !s.LeftBehind() {
		return false
	}
	_, err := s.call.Wait(ctx)
	return err == nil || refused(err)
}
