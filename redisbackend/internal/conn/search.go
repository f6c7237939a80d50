package conn

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// A backoff gives the pauses between searches for a primary. Each is three times the one before, up to a limit.
type backoff struct{ first, limit time.Duration }

// pause returns the pause after search n, from 1. jitter is a random number from 0 to 1. It takes off up to half of
// the pause, so that the clients of a fleet do not search in step.
func (b backoff) pause(n int32, jitter float64) time.Duration {
	pause := b.first
	for ; n > 1 && pause < b.limit; n-- {
		pause *= 3
	}
	return time.Duration(float64(min(pause, b.limit)) * (1 - jitter/2))
}

// A search looks for a new primary on behalf of all requests that fail. It has no timer, so it ends with the failures.
type search struct {
	look    func(context.Context)
	timeout time.Duration // of a look
	backoff backoff
	looks   atomic.Int32 // during the present trouble

	running sync.Mutex // held during a look; guards the fields below
	ended   time.Time  // of the latest look
	jitter  float64    // of the pause after it
}

// start looks in the background, unless a look is running, or the pause after the latest one is not over.
func (s *search) start(ctx context.Context) {
	if ctx.Err() != nil || !s.running.TryLock() {
		return
	}
	switch since := time.Since(s.ended); {
	case since < s.backoff.pause(s.looks.Load(), s.jitter):
		s.running.Unlock()
		return
	case since > 2*s.backoff.limit:
		s.reset()
	}
	s.looks.Add(1)
	go func() {
		defer s.running.Unlock()
		ctx, cancel := context.WithTimeout(ctx, s.timeout)
		defer cancel()
		s.look(ctx)
		s.ended, s.jitter = time.Now(), rand.Float64()
	}()
}

// reset goes back to the first pause, since the trouble is over.
func (s *search) reset() {
	if s.looks.Load() != 0 { // most calls then write no shared memory
		s.looks.Store(0)
	}
}
