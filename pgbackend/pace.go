package pgbackend

import (
	"sync/atomic"
	"time"
)

// A standing is what a poll has seen of the queue.
type standing struct {
	Turns   int  // that come before the waiter's, including the holder's
	Crowded bool // there are other waiters
}

// A pace decides when a waiter polls again. A released lock stays unused until the first waiter has polled, and all others
// pay for that. So this waiter polls several times in a turn, and the others only often enough to notice that they are next.
type pace struct {
	waiters *atomic.Int64 // of the driver; counts this one while moved is set

	turns    int
	moved    time.Time     // when the waiter has joined or last moved up
	lastTurn time.Duration // how long a turn took then
	crowded  bool          // there has been another waiter
}

// next returns the pause after a poll that has taken this long. distlock polls about six times a second in any case.
func (p *pace) next(s standing, took time.Duration) time.Duration {
	switch now := time.Now(); {
	case p.moved.IsZero():
		p.moved = now
		p.waiters.Add(1)
	case s.Turns < p.turns:
		p.moved, p.lastTurn = now, now.Sub(p.moved)/time.Duration(p.turns-s.Turns)
	}
	p.turns, p.crowded = s.Turns, p.crowded || s.Crowded

	// A slow server gets fewer polls, and many waiters of one Client share a limit.
	least := max(took, time.Duration(p.waiters.Load())*time.Millisecond)
	switch turn := max(p.lastTurn, time.Since(p.moved)); {
	case s.Turns > 1:
		return max(least, turn/2) * time.Duration(s.Turns-1)
	case p.crowded:
		return max(least, turn/32)
	default:
		return max(least, turn/4)
	}
}

func (p *pace) stop() {
	if !p.moved.IsZero() {
		p.moved = time.Time{}
		p.waiters.Add(-1)
	}
}
