package task

import (
	"math/rand/v2"
	"sync"
	"time"
)

const (
	breakAfter = 20          // retries that fail in a row
	trialGap   = time.Second // the longest time between retries after that
)

// A Breaker is a circuit breaker for retries. A backoff paces the retries of one call, but in a service new calls keep
// arriving, and together they would send a failing server many times its usual load. So once breakAfter retries have
// failed in a row, a Breaker allows about one a second. That ends when one succeeds, or when none has failed for
// twice the time that a request may take. The zero Breaker allows retries.
type Breaker struct {
	mu       sync.Mutex
	failures int
	failedAt time.Time
	trialAt  time.Time
}

// Allow reports whether a retry may be sent now.
func (b *Breaker) Allow() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if now.Sub(b.failedAt) > 2*MaxCall {
		b.failures = 0
	}
	if b.failures >= breakAfter && now.Before(b.trialAt) {
		return false
	}
	b.trialAt = now.Add(trialGap - rand.N(trialGap/4))
	return true
}

// Record records the outcome of a retry.
func (b *Breaker) Record(succeeded bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if succeeded {
		b.failures = 0
	} else {
		b.failures, b.failedAt = b.failures+1, time.Now()
	}
}
