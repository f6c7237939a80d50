package conn

import (
	"context"
	"time"
)

// A Straggler lets the first copy of a request wait for its reply after the caller has left.
type Straggler struct {
	done     chan struct{} // nil unless the caller has left it behind
	timedOut bool
	err      error
}

// sendWith is like sendOnce. But if ctx ends, s keeps the copy going until its timeout or Close. s may be nil.
func (c *Conn) sendWith(ctx context.Context, s *Straggler, timeout time.Duration, send func(context.Context) error) (timedOut bool, err error) {
	if s == nil || time.Duration(c.latency.Load()) < c.Nearby {
		return c.sendOnce(ctx, timeout, send)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		detached, cancel := bind(context.WithoutCancel(ctx), c.open)
		defer cancel()
		s.timedOut, s.err = c.sendOnce(detached, timeout, send)
	}()
	select {
	case <-done:
		return s.timedOut, s.err
	case <-ctx.Done():
		s.done = done
		return true, ctx.Err()
	}
}

// LeftBehind reports whether the caller has left during the only unanswered copy. s may be nil.
func (s *Straggler) LeftBehind() bool { return s != nil && s.done != nil }

// Answered waits for the copy that was left behind. If it returns true, no copy can reach the server any more. s may be nil.
func (s *Straggler) Answered(ctx context.Context) bool {
	if !s.LeftBehind() {
		return false
	}
	select {
	case <-s.done:
		return s.err == nil || refused(s.err)
	case <-ctx.Done():
		return false
	}
}
