package pgbackend

import (
	"sync"
	"time"
)

// usualPause is the longest pause that distlock makes between two polls. Its first ones are shorter.
const usualPause = 200 * time.Millisecond

// A standing is what a poll has seen of the queue.
type standing struct {
	Turns   int  // that come before the waiter's, including the holder's
	Crowded bool // there are other waiters
}

// A pace decides when a waiter polls again. A released lock stays unused until the first waiter has polled, and all others
// pay for that. So this waiter polls several times in a turn, and the others only often enough to notice that they are next.
type pace struct {
	turns    int
	moved    time.Time     // when the waiter has joined or last moved up
	lastTurn time.Duration // how long a turn took then
	crowded  bool          // there has been another waiter
}

// next returns the pause after a poll.
func (p *pace) next(s standing) time.Duration {
	switch now := time.Now(); {
	case p.moved.IsZero():
		p.moved = now
	case s.Turns < p.turns:
		p.moved, p.lastTurn = now, now.Sub(p.moved)/time.Duration(p.turns-s.Turns)
	}
	p.turns, p.crowded = s.Turns, p.crowded || s.Crowded

	switch turn := max(p.lastTurn, time.Since(p.moved), 4*time.Millisecond); {
	case s.Turns == 0:
		return time.Microsecond
	case s.Turns > 1:
		return turn * time.Duration(s.Turns-1) / 3
	case p.crowded:
		return turn / 32
	default:
		return turn / 4
	}
}

// A pollLimit keeps the waiters of one Client from asking for more than 500 early polls a second together.
type pollLimit struct {
	mu   sync.Mutex
	next time.Time
}

// reserve returns the shortest pause before another poll.
func (l *pollLimit) reserve() time.Duration {
	const gap = 2 * time.Millisecond
	l.mu.Lock()
	defer l.mu.Unlock()
	pause := min(max(0, time.Until(l.next)), usualPause)
	l.next = time.Now().Add(pause + gap)
	return pause
}
