package repeat

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	minLimit, maxLimit = 4, 1024
	slack              = 100 * time.Millisecond // a reply is quick if it takes no longer than this plus three times the fastest
)

// A Gate limits the lock requests that the jobs of a Client have in flight. A thousand jobs may be due at once, and the
// Client's other calls would wait behind them. A fixed limit would hold the jobs back at a distant server. So the limit
// grows while requests wait and replies are quick, and shrinks otherwise.
type Gate struct {
	free    chan struct{} // has a value for each request that may be sent
	newJob  chan struct{} // see Enter
	waiting atomic.Int32

	mu      sync.Mutex
	limit   int
	fastest time.Duration // reply since the Gate was last unused; 0 if there was none
}

// NewGate returns an unused Gate.
func NewGate() *Gate {
	g := &Gate{free: make(chan struct{}, maxLimit), newJob: make(chan struct{}, 1), limit: minLimit}
	for range g.limit {
		g.free <- struct{}{}
	}
	return g
}

// A Request says which lock a job asks for.
type Request uint8

// The kinds of requests. The zero Request is not that of a job.
const (
	ForJob Request = iota + 1
	ForMark
)

// Enter waits until r may be sent. It returns false if ctx has ended. Otherwise Leave must follow.
//
// Only one request for a job's lock stands in the queue at a time. So the visits that have begun, and hold their lock,
// need not wait behind all those that are due.
func (g *Gate) Enter(ctx context.Context, r Request) bool {
	g.waiting.Add(1)
	defer g.waiting.Add(-1)
	if r == ForJob {
		select {
		case g.newJob <- struct{}{}:
			defer func() { <-g.newJob }()
		case <-ctx.Done():
			return false
		}
	}
	select {
	case <-g.free:
		return true
	case <-ctx.Done():
		return false
	}
}

// Leave ends a request. One without a reply says nothing about the server's load: a single shard may be dead.
func (g *Gate) Leave(took time.Duration, replied bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if replied && (took < g.fastest || g.fastest == 0) {
		g.fastest = took
	}
	before := g.limit
	switch {
	case g.waiting.Load() == 0, replied && took > 3*g.fastest+slack:
		g.limit = max(g.limit-1, minLimit)
	case replied:
		g.limit = min(g.limit+1, maxLimit)
	}
	for range 1 + g.limit - before {
		g.free <- struct{}{}
	}
	if len(g.free) == g.limit {
		g.fastest = 0
	}
}
