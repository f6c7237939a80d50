package distlock

import (
	"errors"
	"time"

	"example.com/distlock/internal/lib/core/attempt"
	"example.com/distlock/internal/lib/core/clock"
	"example.com/distlock/internal/lib/core/task"
)

// This file keeps the calls of a Client from burdening a server in trouble. First requests pass the throttle, and
// retries pass the breaker.

// throttledRequest makes a request when the throttle allows it. A retry is urgent, since it may have the lock already.
func (a *acquisition) throttledRequest() error {
	timeout := attempt.Timeout(a.ttl)
	if deadline := a.deadline(); !deadline.IsZero() {
		timeout = min(timeout, deadline.Sub(a.started))
	}
	slot, err := a.c.throttle.Enter(a.wait, timeout, a.cfg.urgent || a.attempts > 0)
	if err != nil {
		return err
	}
	failure := errPanic
	defer func() {
		a.c.throttle.Leave(slot, failure, failure != nil && (a.wait.Err() != nil || isTimeout(failure)))
	}()
	err = a.request()
	if failure = err; isVerdict(err) {
		a.admitted, failure = true, nil
	}
	return err
}

// isVerdict reports whether err, the result of a request, says that the lock was granted or is held.
func isVerdict(err error) bool {
	return err == nil || errors.Is(err, ErrHeld) || errors.Is(err, attempt.ErrQueued)
}

// countFailures records the result of a request. If that was a retry, it also tells the Client's breaker.
func (a *acquisition) countFailures(err error) {
	succeeded := isVerdict(err)
	if a.failures > 0 {
		a.c.retries.Record(succeeded)
	}
	if a.failures++; succeeded {
		a.failures = 0
	}
}

// awaitBreaker waits until the call may retry. The failures of other calls may concern another shard, so the first
// retry does not wait, and no later one waits for longer than a request may take.
func (a *acquisition) awaitBreaker() {
	until := time.Now().Add(task.MaxCall)
	for n := a.failures; n > 1 && a.wait.Err() == nil && !clock.Passed(until) && !a.c.retries.Allow(); n++ {
		task.Sleep(a.wait, a.c.tasks.Backoff(n))
	}
}
