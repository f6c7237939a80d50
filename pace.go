package distlock

import (
	"cmp"
	"context"
	"errors"

	"example.com/distlock/internal/lib/core/attempt"
	"example.com/distlock/internal/lib/core/clock"
	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/core/throttle"
)

// This file keeps the calls of a Client from burdening a server. First requests pass the throttle, retries pass the
// breaker, and standbys poll rarely.

// A sharder is a driver that may spread the names over several servers.
type sharder interface {
	// ShardThrottle returns the throttle for the server that has name, or nil if there are no shards. It needs no
	// request once Check has succeeded.
	ShardThrottle(ctx context.Context, name string) *throttle.Throttle
}

// throttleFor gives each shard its own throttle, so that a dead or slow one does not hold back the calls for the others.
func (c *Client) throttleFor(ctx context.Context, name string) *throttle.Throttle {
	if d, ok := c.d.(sharder); ok && c.check.passed.Load() {
		return cmp.Or(d.ShardThrottle(ctx, name), &c.throttle)
	}
	return &c.throttle
}

// throttledRequest makes a request when the throttle allows it.
func (a *acquisition) throttledRequest() error {
	timeout := attempt.Timeout(a.ttl)
	if deadline := a.deadline(); !deadline.IsZero() {
		timeout = min(timeout, deadline.Sub(a.started))
	}
	kind := throttle.First
	if a.attempts > 0 {
		kind = throttle.Retry
	} else if a.cfg.urgent {
		kind = throttle.Further
	}
	t := a.c.throttleFor(a.wait, a.name)
	slot, err := t.Enter(a.wait, timeout, kind)
	if err != nil {
		if clock.Passed(a.deadline()) { // the context is about to end, and the call must return its error
			task.Sleep(a.wait, task.Grace)
		}
		return err
	}
	failure := errPanic
	defer func() {
		t.Leave(slot, failure, failure != nil && (a.wait.Err() != nil || isTimeout(failure)))
	}()
	err = a.request()
	if failure = err; attempt.IsVerdict(err) {
		a.admitted, failure = true, nil
	}
	return err
}

// countFailures records the result of a request, for the call and for the Client's breaker.
func (a *acquisition) countFailures(err error) {
	succeeded := attempt.IsVerdict(err)
	if succeeded || a.serverFailed(err) {
		a.c.retries.Record(a.failures > 0, succeeded)
	}
	if a.failures++; succeeded {
		a.failures = 0
	}
}

// serverFailed reports whether err is a failure of the server. It is not if the request was held back, if its caller
// has left, or if only a session or a place in a queue is gone.
func (a *acquisition) serverFailed(err error) bool {
	return !errors.Is(err, throttle.ErrBusy) && a.wait.Err() == nil && !errors.Is(err, ErrNotHeld)
}

// awaitBreaker skips the retries that the breaker does not allow. A call that has been refused skips none, since it
// could lose its place at the server. The number of such calls does not grow in an outage.
func (a *acquisition) awaitBreaker() {
	for ; a.refusedAt.IsZero() && a.wait.Err() == nil && !a.c.retries.Allow(a.failures); a.failures++ {
		task.Sleep(a.wait, a.c.tasks.Backoff(a.failures))
	}
}

// pollsRarely reports whether the call stands by for Repeat or Lead, perhaps for months, at a server that neither wakes
// waiters nor promises their order. It then takes no place in a queue, which would cost writes and hold up the others.
func (a *acquisition) pollsRarely() bool {
	return a.cfg.standbyCall != nil && !a.c.caps.Push && !a.c.caps.FIFO
}
