package distlock

import "time"

// maxHandOffs is how often a lock can pass from caller to caller without a new number from
// the server.
const maxHandOffs = 1<<reservedBits - 1

// mayHandOff reports whether a call with these options takes part in hand-offs. A fixed lease
// must have its full length. The server must know each holder of Once and Lead, since it
// checks who writes a mark, and shows who leads.
func (c *lockConfig) mayHandOff() bool { return c.fixed == 0 && !c.standby }

// handOff ends h and passes its lock to the first local waiter, without a request. It returns
// false, and does nothing, if the lock must go back to the server. The mutex is held.
//
// The waiter treats the lock like one that the server has just granted. So it notices if the
// lease ends, or the Client is closed, before its goroutine runs.
func (h *holder) handOff() bool {
	c, l, w := h.c, h.l, h.queue.first()
	switch {
	case w == nil, l.handOffs == maxHandOffs, c.remaining(l.handOffTime) <= 0:
		return false
	case !w.a.cfg.mayHandOff(), w.a.ttl != l.ttl, w.a.cfg.metadata != h.queue.holder:
		return false
	case l.s.lastErr != nil, c.remaining(l.s.valid) < l.s.minRemaining(): // the lock may soon be lost
		return false
	}
	h.end(ErrReleased)
	now := time.Now()
	c.emit(h.ctx, Event{Kind: EventReleased, Name: l.name, Token: h.token, At: now, Held: now.Sub(h.since)})
	l.handOffs++
	w.lock = l
	h.queue.wakeFirst()
	return true
}
