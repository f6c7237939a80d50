package memserver

import (
	"context"
	"time"

	"example.com/distlock/internal/lib/core/task"
)

// Speed gives the Store a distance and a limited capacity. It works on one request at a time, in order of
// arrival, and each takes the time cost. Default: requests take no time.
func Speed(roundTrip, cost time.Duration) StoreOption {
	return func(s *Store) { s.roundTrip, s.cost = roundTrip, cost }
}

// atSpeed delays a request and its reply as Speed says. Like a real server, the Store also works on
// requests whose callers have given up.
func (s *Store) atSpeed(ctx context.Context, op Op, apply func(context.Context) error) error {
	if s.roundTrip+s.cost == 0 {
		return apply(ctx)
	}
	s.mu.Lock()
	served := time.Now().Add(max(s.roundTrip/2, time.Until(s.busyUntil)) + s.cost)
	s.busyUntil = served
	s.mu.Unlock()
	if !task.Sleep(ctx, time.Until(served)) {
		if op != Wait && op != Subscribe { // these end with their callers
			time.AfterFunc(time.Until(served), func() { _ = apply(context.WithoutCancel(ctx)) })
		}
		return context.Cause(ctx)
	}
	err := apply(ctx)
	if !task.Sleep(ctx, s.roundTrip/2) {
		return context.Cause(ctx)
	}
	return err
}
