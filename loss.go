package distlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/lease"
)

// A loss is how a holder has lost its lock. It ends the handles at once. Later, cleanUp passes the turn in the local
// queue on, and leaves the lock to package cleanup.
type loss struct {
	LostError
	refused  bool // Err is the result of a renewal
	reporter reporter

	overrun clock.Timer // guarded by the holder's mutex
	checkAt time.Time   // of that timer
	stopped bool        // the holder no longer counts in Client.stopping; likewise guarded
}

// A reporter is who sends the events of a loss. A call of the user that notices a loss reports it itself, since the
// program may exit right after the call.
type reporter bool

const (
	byCleanUp reporter = false
	byCaller  reporter = true
)

// checkLoss ends h and reports that, if its lease is lost or its time is over. A call of the user begins with it, since
// timers fire late after the process has been paused.
func (h *holder) checkLoss() {
	if h.endIfLost(byCaller) {
		h.reportLoss(h.c.emit)
	}
}

// Wake implements clock.Sleeper.
func (h *holder) Wake() { h.endIfLost(byCleanUp) }

// Lost implements lease.Listener. The attempt already has the loss.
func (h *holder) Lost(*lease.Loss) { h.Wake() }

// endIfLost ends h if its lease is lost or its time is over. It reports whether this call has done so.
func (h *holder) endIfLost(r reporter) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended {
		return false
	}
	over := func(s clock.Span) bool { return s.Length > 0 && h.c.clock.Remaining(s) <= 0 }
	switch lost := h.attempt.Check(); {
	case lost != nil:
		h.loseLocked(Reason(lost.Cause), *lost, r)
	case h.limits == nil:
	case over(h.limits.fixed):
		h.loseLocked(ReasonExpired, lease.Loss{}, r)
	case over(h.limits.max):
		h.loseLocked(ReasonMaxHold, lease.Loss{}, r)
	}
	return h.ended
}

// revoke is for a call of the user that finds that the server has taken the lock away.
func (h *holder) revoke(err error) {
	h.checkLoss()
	h.mu.Lock()
	held := !h.ended
	if held {
		h.loseLocked(ReasonRevoked, lease.Loss{Err: err}, byCaller)
	}
	h.mu.Unlock()
	if held {
		h.reportLoss(h.c.emit)
	}
}

// loseLocked ends h with a LostError. Many other holders may be waiting for the same signal, so all else is left to
// cleanUp. details has all but the reason.
func (h *holder) loseLocked(reason Reason, details lease.Loss, r reporter) {
	lost := LostError{Name: h.attempt.Name(), Token: h.token, Reason: reason, At: time.Now(), Err: details.Err, limit: details.Limit}
	h.loss = &loss{LostError: lost, refused: details.Refused, reporter: r}
	h.c.stopping.Add(1)
	h.endLocked(&h.loss.LostError)
	h.releasing.Add(1)
	h.c.clock.Soon(h.cleanUp)
}

func (h *holder) reportLoss(send func(context.Context, Event)) {
	lost := &h.loss.LostError
	if h.loss.refused {
		send(h.ctx, Event{Kind: EventRenewed, Name: lost.Name, Token: h.token, At: lost.At, Held: lost.At.Sub(h.since), Err: lost.Err})
	}
	send(h.ctx, Event{Kind: EventLost, Name: lost.Name, Token: h.token, At: lost.At, Held: lost.At.Sub(h.since), Err: lost})
}

// cleanUp does the bookkeeping for a loss. The lock is released when its holders have stopped, or had time to. Close
// has no reason to hurry a function that is known to be running, so that one keeps its lock.
func (h *holder) cleanUp() {
	defer h.releasing.Done()
	var grace time.Duration // none if the server has taken the lock away
	_, remains := errors.AsType[lease.RemainsError](h.loss.Err)
	if margin := h.c.cfg.margin; h.loss.Reason != ReasonRevoked || remains {
		// The margin for a long TTL is long, but stopping takes no longer because of it.
		grace = max(time.Duration(margin), min(margin.For(h.c.attempts.Leases.Limited(h.attempt.TTL())), stopTime))
	}
	h.mu.Lock()
	kept := h.loss.Reason == ReasonClosed && h.workingLocked()
	if h.inUseLocked() && !kept {
		h.planCheckLocked(cmp.Or(grace, firstOverrun))
	}
	h.mu.Unlock()
	h.release = h.attempt.ReleaseAfter(grace, kept)
	h.queue.Pass()

	if h.loss.reporter == byCleanUp {
		h.posting.Lock()
		defer h.posting.Unlock()
		h.reportLoss(h.c.outbox.post)
	}
}

// isLost calls checkLoss, and reports whether h has ended with a loss.
func (h *holder) isLost() bool {
	h.checkLoss()
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.loss != nil
}

// releaseLost is for an Unlock after a loss. It waits for cleanUp, which needs no server. If no other handle is in use,
// it then lets the release begin.
func (h *holder) releaseLost() {
	h.mu.Lock()
	lost, inUse, working := h.loss != nil, h.inUseLocked(), h.workingLocked()
	h.mu.Unlock()
	if !lost {
		return
	}
	switch u := h.awaitRelease(); {
	case !inUse:
		u.HoldersStopped()
	case !working:
		u.WorkEnded()
	}
}

// stoppedLocked records that the work has ended after a loss: each handle is unlocked, or checkOverrun finds no
// function running.
func (h *holder) stoppedLocked() {
	if !h.loss.stopped {
		h.loss.stopped = true
		h.c.stopping.Add(-1)
	}
}

const (
	firstOverrun = time.Second     // after the loss
	nextOverrun  = 5 * time.Second // after the last report
)

// An overrun is a holder as the clock.Sleeper that checks whether work goes on after the loss. It can see only the
// functions of Do and the like. A caller of Lock may have stopped its work without calling Unlock, and so counts as
// stopped from the first check.
type overrun holder

// Wake implements clock.Sleeper.
func (o *overrun) Wake() { (*holder)(o).checkOverrun() }

func (h *holder) planCheckLocked(after time.Duration) {
	h.loss.checkAt = time.Now().Add(after)
	h.c.clock.Set(&h.loss.overrun, (*overrun)(h), h.loss.checkAt)
}

func (h *holder) checkOverrun() {
	h.mu.Lock()
	defer h.mu.Unlock()
	lost := &h.loss.LostError
	switch since := time.Since(lost.At); {
	case !clock.Passed(h.loss.checkAt):
	case !h.workingLocked():
		h.stoppedLocked()
	case since < firstOverrun:
		h.planCheckLocked(firstOverrun - since)
	default:
		err := fmt.Errorf("%v ago: %w; if the work does not stop, restart the process", since.Round(time.Second), lost)
		h.c.outbox.post(h.ctx, Event{Kind: EventOverrun, Name: lost.Name, Token: h.token, At: time.Now(), Err: err})
		h.planCheckLocked(nextOverrun)
	}
}

func (h *holder) workingLocked() bool {
	for hd := range h.others {
		if hd.scoped.Load() {
			return true
		}
	}
	return h.first.handle.scoped.Load() && !h.first.handle.unlocked
}
