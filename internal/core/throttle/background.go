package throttle

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	minBackground, maxBackground = 4, 1024

	quickSlack = 100 * time.Millisecond // a reply is quick if it takes no longer than this plus three times the fastest
)

// Background limits the requests that the background work of a Client has in flight. A thousand periodic jobs may be
// due at once, and the Client's other calls would wait behind them. A fixed limit would hold the jobs back at a distant
// server. So the limit grows while requests wait and replies are quick, and shrinks otherwise.
type Background struct {
	free    chan struct{} // has a value for each request that may be sent
	newWork chan struct{} // see Enter
	waiting atomic.Int32

	mu      sync.Mutex
	limit   int
	fastest time.Duration // reply since the last time without requests; 0 if there was none
}

// NewBackground returns a limit without requests.
func NewBackground() *Background {
	b := &Background{free: make(chan struct{}, maxBackground), newWork: make(chan struct{}, 1), limit: minBackground}
	for range b.limit {
		b.free <- struct{}{}
	}
	return b
}

// Enter waits until a request may be sent. It returns false if ctx has ended. Otherwise Leave must follow.
//
// Of the requests that begin new work, only one stands in the queue at a time. So the work that has begun, and holds
// a lock, need not wait behind all that is due.
func (b *Background) Enter(ctx context.Context, newWork bool) bool {
	b.waiting.Add(1)
	defer b.waiting.Add(-1)
	if newWork {
		select {
		case b.newWork <- struct{}{}:
			defer func() { <-b.newWork }()
		case <-ctx.Done():
			return false
		}
	}
	select {
	case <-b.free:
		return true
	case <-ctx.Done():
		return false
	}
}

// Leave ends a request. One without a reply says nothing about the server's load: a single shard may be dead.
func (b *Background) Leave(took time.Duration, replied bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if replied && (took < b.fastest || b.fastest == 0) {
		b.fastest = took
	}
	before := b.limit
	switch {
	case b.waiting.Load() == 0, replied && took > 3*b.fastest+quickSlack:
		b.limit = max(b.limit-1, minBackground)
	case replied:
		b.limit = min(b.limit+1, maxBackground)
	}
	for range 1 + b.limit - before {
		b.free <- struct{}{}
	}
	if len(b.free) == b.limit {
		b.fastest = 0
	}
}
