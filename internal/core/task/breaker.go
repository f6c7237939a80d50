package task

import (
	"math/bits"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	breakAfter = 20          // retries that fail in a row
	trialGap   = time.Second // the longest time between trials
	maxSkipped = 32          // retries of one caller
)

// A Breaker is a circuit breaker for retries. A backoff spreads the retries of one call, but in a service new calls keep
// arriving, and together they would send a failing server many times its usual load. So once breakAfter retries have
// failed in a row, callers skip theirs, except for these:
//
//   - A trial for all of them, after a quarter of the time that the failures have lasted, or about a second.
//   - Retry 1, 2, 4, 8 and so on of each, while first requests succeed. The failures may be those of one shard.
//   - One in maxSkipped of each, so that nobody starves.
//
// That ends when a retry succeeds, or when none has failed for twice the time that a request may take. The zero
// Breaker allows all retries.
type Breaker struct {
	failures atomic.Int64 // changed with mu held

	mu                        sync.Mutex
	firstFailure, lastFailure time.Time
	succeededAt, trialAt      time.Time
}

// Allow reports whether a caller may make retry n, counted from 1 and including those that it has skipped.
func (b *Breaker) Allow(n int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	switch b.expire(now); {
	case b.failures.Load() < breakAfter, n%maxSkipped == 0:
	case bits.OnesCount(uint(n)) == 1 && now.Sub(b.succeededAt) < MaxCall:
	case now.Before(b.trialAt):
		return false
	default:
		b.trialAt = now.Add(min(now.Sub(b.firstFailure)/4, trialGap-rand.N(trialGap/4)))
	}
	return true
}

// Record records the outcome of a request, which may be a retry.
func (b *Breaker) Record(retry, succeeded bool) {
	if !retry && b.failures.Load() == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	switch b.expire(now); {
	case retry && succeeded:
		b.failures.Store(0)
	case succeeded:
		b.succeededAt = now
	case retry:
		if b.lastFailure = now; b.failures.Add(1) == 1 {
			b.firstFailure, b.trialAt = now, now
		}
	}
}

func (b *Breaker) expire(now time.Time) {
	if now.Sub(b.lastFailure) > 2*MaxCall {
		b.failures.Store(0)
	}
}
