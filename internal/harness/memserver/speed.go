package memserver

import (
	"context"
	"time"

	"example.com/distlock/internal/core/task"
)

// Speed gives the Store a distance and a limited capacity. It works on one request at a time, in order of
// arrival, and each takes the time cost. Default: requests take no time.
func Speed(roundTrip, cost time.Duration) StoreOption {
	return func(s *Store) {
		s.cost = cost
		s.Move(roundTrip, nil)
	}
}

// Move changes the round trip of later requests. If delay is not nil, it says how much longer each reply takes.
func (s *Store) Move(roundTrip time.Duration, delay func() time.Duration) {
	s.distance.Store(&distance{roundTrip, delay})
}

type distance struct {
	roundTrip time.Duration
	delay     func() time.Duration
}

// atSpeed delays a request and its reply as Speed says. Like a real server, the Store also works on
// requests whose callers have given up.
func (s *Store) atSpeed(ctx context.Context, op Op, apply func(context.Context) error) error {
	d := s.distance.Load()
	if d == nil {
		return apply(ctx)
	}
	s.mu.Lock()
	served := time.Now().Add(max(d.roundTrip/2, time.Until(s.busyUntil)) + s.cost)
	s.busyUntil = served
	s.mu.Unlock()
	if !task.Sleep(ctx, time.Until(served)) {
		if op != Wait && op != Subscribe { // these end with their callers
			time.AfterFunc(time.Until(served), func() { _ = apply(context.WithoutCancel(ctx)) })
		}
		return context.Cause(ctx)
	}
	err := apply(ctx)
	back := d.roundTrip / 2
	if d.delay != nil {
		back += d.delay()
	}
	if !task.Sleep(ctx, back) {
		return context.Cause(ctx)
	}
	return err
}
