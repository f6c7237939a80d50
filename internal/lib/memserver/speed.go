package memserver

import (
	"context"
	"math/rand/v2"
	"time"

	"example.com/distlock/internal/lib/core/task"
)

// Speed gives the Store a distance and a limited capacity. It works on one request at a time, in order of
// arrival, and each takes the time cost. Default: requests take no time.
func Speed(roundTrip, cost time.Duration) StoreOption {
	return func(s *Store) {
		s.cost = cost
		s.Move(roundTrip, 0)
	}
}

// Move changes the round trip of later requests. Their replies take a further random time, whose mean is jitter.
func (s *Store) Move(roundTrip, jitter time.Duration) {
	s.distance.Store(&distance{roundTrip, jitter})
}

type distance struct{ roundTrip, jitter time.Duration }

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
	if !task.Sleep(ctx, d.roundTrip/2+time.Duration(rand.ExpFloat64()*float64(d.jitter))) {
		return context.Cause(ctx)
	}
	return err
}
