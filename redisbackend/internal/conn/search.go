package conn

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/lib/core/task"
)

// A search looks for a new primary on behalf of all requests that fail. It has no timer, so it ends with the failures.
type search struct {
	look    func(context.Context)
	timeout time.Duration // of a look
	backoff task.Backoff
	looks   atomic.Int32 // during the present trouble

	mu      sync.Mutex
	running chan struct{} // closed after the present look; nil if there is none
	ended   time.Time     // of the latest look
	pause   time.Duration // after it
}

// start looks in the background, unless a look is running, or the pause after the latest one is not over. It returns a
// channel that is closed after the look, or nil if there is none.
func (s *search) start(ctx context.Context) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.looks.Load() == 0 { // this is new trouble
		s.pause = min(s.pause, s.backoff.First)
	}
	switch since := time.Since(s.ended); {
	case ctx.Err() != nil, s.running != nil, since < s.pause:
		return s.running
	case since > 2*s.backoff.Max:
		s.reset()
	}
	s.looks.Add(1)
	s.running = make(chan struct{})
	go func() {
		ctx, cancel := context.WithTimeout(ctx, s.timeout)
		defer cancel()
		s.look(ctx)
		s.mu.Lock()
		defer s.mu.Unlock()
		close(s.running)
		s.running, s.ended, s.pause = nil, time.Now(), task.Jitter(s.backoff.Pause(int(s.looks.Load())-1))
	}()
	return s.running
}

// reset goes back to the first pause, since the trouble is over.
func (s *search) reset() {
	if s.looks.Load() != 0 { // most calls then write no shared memory
		s.looks.Store(0)
	}
}
