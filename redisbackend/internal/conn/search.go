package conn

import (
	"context"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/core/task"
)

// A search looks for a new primary on behalf of all requests that fail. It has no timer, so it ends with the failures.
type search struct {
	look    func(context.Context)
	timeout time.Duration // of a look
	backoff task.Backoff

	looks  task.Shared[time.Duration] // the result of a look is the pause after it
	streak atomic.Int32               // the looks during the present trouble
}

func newSearch(look func(context.Context), timeout time.Duration, backoff task.Backoff) *search {
	s := &search{look: look, timeout: timeout, backoff: backoff}
	s.looks.PauseUntil = s.pauseUntil
	return s
}

// start looks in the background, unless a look is running, or the pause after the latest one is not over. It returns a
// channel that is closed when no look is running.
func (s *search) start(ctx context.Context) <-chan struct{} {
	if ctx.Err() != nil {
		return ctx.Done()
	}
	return s.looks.Try(func() (time.Duration, error) { return s.lookOnce(ctx), nil }).Done()
}

func (s *search) lookOnce(ctx context.Context) (pause time.Duration) {
	if last := s.looks.Last(); last != nil && time.Since(last.Ended) > 2*s.backoff.Max {
		s.reset()
	}
	s.streak.Add(1)
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	s.look(ctx)
	return task.Jitter(s.backoff.Pause(int(s.streak.Load()) - 1))
}

func (s *search) pauseUntil(last *task.Attempt[time.Duration]) time.Time {
	pause, _ := last.Result()
	if s.streak.Load() == 0 { // this is new trouble
		pause = min(pause, s.backoff.First)
	}
	return last.Ended.Add(pause)
}

// reset goes back to the first pause, since the trouble is over.
func (s *search) reset() {
	if s.streak.Load() != 0 { // most calls then write no shared memory
		s.streak.Store(0)
	}
}
