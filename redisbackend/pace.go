package redisbackend

import (
	"math/rand/v2"
	"time"
)

// heartbeat returns the longest time between the polls of a waiter. Its place lasts three times
// as long.
//
// The polls keep the place, since waiters must poll anyway: Redis does nothing when a key expires, and
// its messages can get lost. A place belongs to one attempt and not to a process, so a live process
// cannot keep an orphan alive.
func heartbeat(ttl time.Duration) time.Duration {
	return min(max(ttl/3, 100*time.Millisecond), time.Second)
}

// A pace times the polls of a waiter. Without notifications, a free lock is idle until the first
// waiter polls. So such a waiter polls sooner if few are ahead of it, and if the queue has just moved. A
// plain backoff would make the first waiter the slowest.
type pace struct {
	ahead int64     // waiters before this one
	moved time.Time // when ahead last changed; zero if the waiter gets notifications
}

// observe records the reply to a poll. ahead is negative if the reply does not have it.
func (p *pace) observe(ahead int64) {
	switch {
	case ahead < 0:
		*p = pace{}
	case ahead != p.ahead || p.moved.IsZero():
		*p = pace{ahead, time.Now()}
	}
}

// pause returns the longest time until the next poll.
func (p *pace) pause(ttl time.Duration) time.Duration {
	pause := heartbeat(ttl)
	pause -= rand.N(pause / 4) // so waiters that began together drift apart
	if !p.moved.IsZero() {
		turn := min(max(time.Since(p.moved)/4, time.Millisecond), pause)
		pause = min(pause, turn*time.Duration(min(p.ahead, 100)+1))
	}
	return pause
}
