package distlock

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/core/task"
)

// A serverCheck calls the driver's Check until it has succeeded once. It does not retry.
type serverCheck struct {
	check  func(context.Context) error
	passed atomic.Bool
	setup  *task.Setup
	waited stopwatch

	explain func(error, time.Duration) error // adds what to change in the URL of Open; nil without one
}

// run checks the server unless that was done before. Concurrent callers share a check. began is the start of the
// caller's first try.
func (s *serverCheck) run(wait *task.Request, began time.Time) error {
	if s.passed.Load() {
		return nil
	}
	s.waited.add(1)
	defer s.waited.add(-1)
	err := s.setup.Do(wait, func(ctx context.Context) error {
		if s.passed.Load() {
			return nil
		}
		err := s.check(ctx)
		if err == nil {
			s.passed.Store(true)
		}
		return err
	})
	if s.explain != nil {
		return s.explain(err, time.Since(began))
	}
	return err
}

// pending returns for how long callers have waited in vain for the check.
func (s *serverCheck) pending() time.Duration {
	if s.passed.Load() {
		return 0
	}
	return s.waited.add(0)
}

// A stopwatch runs while at least one caller waits.
type stopwatch struct {
	mu      sync.Mutex
	callers int
	total   time.Duration
	updated time.Time
}

// add changes the number of callers, and returns the time so far.
func (w *stopwatch) add(callers int) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if w.callers > 0 {
		w.total += now.Sub(w.updated)
	}
	w.callers, w.updated = w.callers+callers, now
	return w.total
}

// A loginGrace lets a call that waits outlast the rotation of a password or certificate, during which the server may
// refuse a Client that it has accepted before.
type loginGrace struct {
	since time.Time // of the first refusal in a row
}

// final reports whether err, the result of the latest attempt, is a reason to give up. A refused login is one only if
// the server has never passed its check, or after a TTL of refusals.
func (g *loginGrace) final(check *serverCheck, ttl time.Duration, err error) bool {
	if !task.IsLogin(err) || !check.passed.Load() {
		g.since = time.Time{}
		return task.IsPermanent(err)
	}
	if g.since.IsZero() {
		g.since = time.Now()
	}
	return task.IsPermanent(err) && time.Since(g.since) >= ttl
}
