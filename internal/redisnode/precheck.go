package redisnode

import (
	"context"
	"sync"
	"time"
)

// Prechecks decides which releases begin with a precheck: a request that asks whether the
// owner still has the lock. The zero value is ready to use.
//
// With TLS, go-redis notices that an idle connection was closed only after it has written a request to
// it. That looks like a lost reply. If the next copy of a release then finds no lock, the first one may
// have removed it. A precheck removes nothing, so the reply to any copy of it is conclusive.
//
// A record of each release at the server would save the round trip, but would cost a key for each lock.
type Prechecks struct {
	mu    sync.Mutex
	since time.Time // the start of the present second
	count int       // in that second
}

const (
	// PrecheckTTL makes a renewal a precheck, since a renewal never shortens a lock.
	PrecheckTTL = time.Millisecond

	minIdleTimeout  = time.Second // of a server; a younger lock has just used a connection
	maxPrechecks    = 100         // per second, or Close could release only half as many locks in its time
	precheckTimeout = time.Second
)

// Admit reports whether the release of a lock of this age begins with a precheck, and counts that.
func (p *Prechecks) Admit(age time.Duration) bool {
	if age < minIdleTimeout {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if now := time.Now(); now.Sub(p.since) >= time.Second {
		p.since, p.count = now, 0
	}
	p.count++
	return p.count <= maxPrechecks
}

// PrecheckContext returns the context for a precheck. It leaves most of the time to the release, which
// matters more.
func PrecheckContext(release context.Context) (context.Context, context.CancelFunc) {
	limit := precheckTimeout
	if end, ok := release.Deadline(); ok {
		limit = min(limit, time.Until(end)/4)
	}
	return context.WithTimeout(release, limit)
}
