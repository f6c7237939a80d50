package distlock

import (
	"math/rand/v2"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/task"
)

// This file decides what a call does while its server is in quarantine, and grants no locks. Lock waits with its turn in
// the local queue, as in an outage. TryLock waits between two attempts and without the turn, so that it is in the way of
// no other call.

const (
	pausePoll   = time.Second           // the longest time between two requests, since a pause can end early
	pauseSpread = 20 * time.Millisecond // over which the Clients of a fleet ask after the end of a pause
)

// untilNextRequest returns how long the call waits after the server has answered with pause.
func (a *acquisition) untilNextRequest(pause *quarantine.Error) time.Duration {
	if floor := a.c.tasks.Backoff(a.overdue); pause.Left < floor {
		a.overdue++
		return floor
	}
	a.overdue = 0
	return min(pause.Left+rand.N(pauseSpread), pausePoll-rand.N(pausePoll/8))
}

// awaitsPause is for a TryLock whose attempt has failed with err. If that is a pause which the call should outlast, it
// waits until it is time for another attempt, and returns true.
func (a *acquisition) awaitsPause(err error) bool {
	pause := quarantine.In(err)
	if pause == nil || a.ctx.Err() != nil {
		return false
	}
	patience := task.MaxCall
	if a.patient { // one pause may follow another, but a server that keeps restarting is down
		patience += 2 * max(a.c.quarantine.AfterPromotion(), quarantine.Default)
	} else if !pause.Brief {
		return false
	}
	deadline, _ := a.ctx.Deadline()
	if time.Until(clock.Earlier(deadline, a.started.Add(patience))) <= pause.Left {
		return false
	}
	a.why.failure = pause
	a.reportWaiting(pause)
	a.c.sleep(a.ctx, a.untilNextRequest(pause)) // if the call ends meanwhile, the next attempt says so
	a.resumed = time.Now()
	return true
}

// A usage remembers when the server has last granted or refused a lock, or a Client in use has last been called.
type usage struct {
	origin time.Time
	until  atomic.Int64 // after origin: the end of quarantine.Recently
}

func (u *usage) record() { u.until.Store(int64(time.Since(u.origin) + quarantine.Recently)) }

// holding includes the holders that are stopping, since the pause is for them.
func (c *Client) holding() bool { return c.attempts.Leases.Holders.Load() > 0 || c.stopping.Load() > 0 }

// inUse tells a busy service, whose calls must not pile up during a pause, from a job that runs now and then.
func (c *Client) inUse() bool {
	return c.holding() || time.Since(c.usage.origin) < time.Duration(c.usage.until.Load())
}
