package distlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"example.com/distlock/internal/lib/core/attempt"
	"example.com/distlock/internal/lib/core/cleanup"
	"example.com/distlock/internal/lib/core/clock"
	"example.com/distlock/internal/lib/core/lease"
	"example.com/distlock/internal/lib/core/queue"
	"example.com/distlock/internal/lib/share"
)

// A holder is a lock that this process holds. It owns the token, the handles, of which re-entry makes more
// than one, the caller's limits, and the events of renewals and of the loss. The last Unlock hands the lock
// off or releases it. A loss ends the handles at once. Later it passes the turn in the local queue on, and
// leaves the lock to package cleanup.
//
// The holder reaches the driver only through the attempt and its lease. Lock shares its mutex.
type holder struct {
	c       *Client
	ctx     context.Context // for the observers and the logger
	attempt *attempt.Attempt
	queue   *queue.Queue[*holder]
	token   Token
	since   time.Time
	waited  time.Duration // from the call until since; 0 if the call had its turn at once

	handOffTime time.Duration // after since, in which the lock may be handed off
	handOffs    uint8         // since the server has granted the lock
	contended   bool          // the call has waited for another holder

	posting sync.Mutex // keeps the event of a renewal from following that of the loss

	ended   bool // the fields of this group are guarded by mu
	noticed bool // the loss has happened since the mutex was locked
	mu      sync.Mutex
	limits  *limits // nil if there are none
	loss    *loss   // nil unless h has ended with one
	first   Lock
	others  map[*Lock]bool // handles of re-entry, until their Unlock

	releasing sync.WaitGroup   // for cleanUp, or the first try of Unlock; read release only after it
	release   *cleanup.Cleanup // nil unless the lock was lost, or the first try has failed
}

// A loss is how a holder has lost its lock.
type loss struct {
	LostError
	refused  bool // Err is the result of a renewal
	reported bool // by the call of the user that has noticed it; guarded by the holder's mutex

	overrun clock.Timer // guarded by the holder's mutex
	checkAt time.Time   // of that timer
}

// limits end a lock although its lease lives. A Span without length is no limit.
type limits struct {
	max   clock.Span  // from WithMaxHold
	fixed clock.Span  // from WithFixedLease, for a lock on a shared session
	timer clock.Timer // urgent
}

// begin returns the first handle. It fails if the lock is lost already.
func (h *holder) begin(cfg *lockConfig) (*Lock, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.attempt.Hold(h); err != nil {
		return nil, err
	}
	if cfg.shared() {
		h.queue = h.queue.Seat()
	}
	h.queue.Acquired(h, cfg.metadata)
	fixed := cfg.fixed
	if h.c.attempts.Sessions == nil {
		fixed = 0 // the lease itself is fixed
	}
	if cfg.maxHold > 0 || fixed > 0 {
		h.limits = &limits{max: clock.Span{From: h.since, Length: cfg.maxHold}, fixed: clock.Span{From: h.since, Length: fixed}}
		h.c.clock.Urgent.Set(&h.limits.timer, h, h.limits.earlier(time.Time{}))
	}
	h.c.attempts.Leases.Holders.Add(1)
	h.first.h = h
	return &h.first, nil
}

// earlier returns the end of the first limit, or t if that is earlier and not zero. l may be nil.
func (l *limits) earlier(t time.Time) time.Time {
	if l != nil && l.max.Length > 0 {
		t = clock.Earlier(t, l.max.End())
	}
	if l != nil && l.fixed.Length > 0 {
		t = clock.Earlier(t, l.fixed.End())
	}
	return t
}

// lock locks the mutex. It also ends h if it is lost or its time is over, even if no timer has fired yet.
func (h *holder) lock() {
	h.mu.Lock()
	if h.ended {
		return
	}
	over := func(s clock.Span) bool { return s.Length > 0 && h.c.clock.Remaining(s) <= 0 }
	switch loss := h.attempt.Check(); {
	case loss != nil:
		h.lose(Reason(loss.Cause), loss.Err, loss.Refused)
	case h.limits == nil:
	case over(h.limits.fixed):
		h.lose(ReasonExpired, nil, false)
	case over(h.limits.max):
		h.lose(ReasonMaxHold, nil, false)
	}
}

// unlock unlocks the mutex in a call of the user. If that call has noticed the loss, it reports it: the
// program may exit right after the call.
func (h *holder) unlock() {
	noticed := h.noticed
	if noticed {
		h.noticed, h.loss.reported = false, true
	}
	h.mu.Unlock()
	if noticed {
		h.reportLoss(h.c.emit)
	}
}

func (h *holder) reportLoss(send func(context.Context, Event)) {
	lost := &h.loss.LostError
	if h.loss.refused {
		send(h.ctx, Event{Kind: EventRenewed, Name: lost.Name, Token: h.token, At: lost.At, Held: lost.At.Sub(h.since), Err: lost.Err})
	}
	send(h.ctx, Event{Kind: EventLost, Name: lost.Name, Token: h.token, At: lost.At, Held: lost.At.Sub(h.since), Err: lost})
}

// Wake implements clock.Sleeper.
func (h *holder) Wake() {
	h.lock()
	defer h.mu.Unlock()
	h.noticed = false // cleanUp reports it
}

// Lost implements lease.Listener. The attempt already has the loss.
func (h *holder) Lost(*lease.Loss) { h.Wake() }

// Renewed implements lease.Listener.
func (h *holder) Renewed(err error) {
	h.posting.Lock()
	defer h.posting.Unlock()
	h.mu.Lock()
	ended := h.ended
	h.mu.Unlock()
	if !ended {
		now := time.Now()
		h.c.outbox.post(h.ctx, Event{Kind: EventRenewed, Name: h.attempt.Name(), Token: h.token, At: now, Held: now.Sub(h.since), Err: err})
	}
}

// revoke is for a call of the user that finds that the server has taken the lock away.
func (h *holder) revoke(err error) {
	h.lock()
	defer h.unlock()
	if !h.ended {
		h.lose(ReasonRevoked, err, false)
	}
}

// lose ends h with a LostError. Many other holders may be waiting for the same news, so all else is left to
// cleanUp. refused says that err is the result of a renewal.
func (h *holder) lose(reason Reason, err error, refused bool) {
	lost := LostError{Name: h.attempt.Name(), Token: h.token, Reason: reason, At: time.Now(), Err: err}
	h.loss, h.noticed = &loss{LostError: lost, refused: refused}, true
	h.end(&h.loss.LostError)
	h.releasing.Add(1)
	h.c.clock.Soon(h.cleanUp)
}

// cleanUp does the bookkeeping for a loss. The lock is released when its holders have stopped, or had time to.
func (h *holder) cleanUp() {
	defer h.releasing.Done()
	var grace time.Duration // none if the server has taken the lock away
	_, remains := errors.AsType[lease.RemainsError](h.loss.Err)
	if margin := h.c.cfg.margin; h.loss.Reason != ReasonRevoked || remains {
		// The margin for a long TTL is long, but stopping takes no longer because of it.
		grace = max(time.Duration(margin), min(margin.For(h.attempt.TTL()), time.Second))
	}
	h.release = h.attempt.ReleaseAfter(grace)
	h.queue.Pass()

	h.mu.Lock()
	reported := h.loss.reported
	if !h.first.unlocked || len(h.others) > 0 {
		(*overrun)(h).checkIn(max(grace, firstOverrun))
	}
	h.mu.Unlock()
	if !reported {
		h.posting.Lock()
		defer h.posting.Unlock()
		h.reportLoss(h.c.outbox.post)
	}
}

func (h *holder) isLost() bool {
	h.lock()
	defer h.unlock()
	return h.loss != nil
}

// awaitCleanUp returns the Cleanup of a lost lock, or nil if h is not lost. The wait needs no server.
func (h *holder) awaitCleanUp() *cleanup.Cleanup {
	if !h.isLost() {
		return nil
	}
	h.releasing.Wait()
	return h.release
}

// end ends h and its handles.
func (h *holder) end(why error) {
	h.ended = true
	h.c.attempts.Leases.Holders.Add(-1)
	if h.limits != nil {
		h.c.clock.Urgent.Stop(&h.limits.timer)
	}
	h.first.end(why)
	for l := range h.others {
		l.end(why)
	}
}

// forget records the Unlock of l, and reports whether other handles still wait for theirs.
func (h *holder) forget(l *Lock) (others bool) {
	l.unlocked = true
	delete(h.others, l)
	return !h.first.unlocked || len(h.others) > 0
}

// tryRelease makes the first try to release the lock of h, which has ended. It returns nil if the server
// has confirmed the release. It is called with the mutex held, and unlocks it.
func (h *holder) tryRelease() *cleanup.Cleanup {
	h.releasing.Add(1)
	defer h.releasing.Done()
	h.queue.Releasing()
	h.mu.Unlock()
	h.release = h.attempt.Release()
	h.queue.Pass() // the next local caller does not wait for retries
	return h.release
}

// maxHandOffs is how often a lock can pass from caller to caller without a new number from the server.
const maxHandOffs = 1<<reservedBits - 1

// handOff passes the lock of h, which has ended, to the next local waiter. It returns false if the lock
// must go back to the server. The waiter treats the lock like one that the server has just granted. So
// it notices if the lease ends, or the Client is closed, before its goroutine runs.
func (h *holder) handOff() bool {
	return h.handOffTime > 0 && h.c.clock.Remaining(clock.Span{From: h.since, Length: h.handOffTime}) > 0 &&
		h.handOffs < maxHandOffs && h.attempt.Lease().CanHandOff() && h.queue.HandOff(h.attempt.TTL())
}

// follow makes h the next holder in a series of hand-offs.
func (h *holder) follow(last *holder) {
	h.handOffs = last.handOffs + 1
	h.handOffTime = h.c.clock.Remaining(clock.Span{From: last.since, Length: last.handOffTime})
	if h.c.caps.Fencing {
		h.token += Token(h.handOffs)
	}
}

func (h *holder) wrap(op string, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Op: op, Backend: h.c.caps.Backend, Name: h.attempt.Name(), Err: err}
}

// heldKey is the key under which a context carries a holder.
type heldKey struct {
	c    *Client
	name string
}

// reenter handles a call of Lock whose ctx already carries the lock. It returns another
// handle on the lock if cfg allows that, and the lock is exclusive or has cfg's limit. Otherwise it returns
// an error, since Lock could wait for ever. It returns nil, nil if ctx carries no lock called name that is still held.
//
// The handles are counted here and not at the server, so that every request can be repeated
// after a lost reply.
func (c *Client) reenter(ctx context.Context, name string, cfg *lockConfig) (*Lock, error) {
	if c.queues.Holder(name, func(*holder) bool { return true }) == nil { // saves the search of ctx
		return nil, nil
	}
	h, _ := ctx.Value(heldKey{c, name}).(*holder)
	if h == nil {
		return nil, nil
	}
	h.lock()
	defer h.unlock()
	if h.ended {
		return nil, nil
	}
	if err := share.Check(cfg.limit, h.attempt.Limit()); err != nil {
		return nil, err
	}
	if cfg.limit < h.attempt.Limit() {
		return nil, fmt.Errorf("%w, and a shared lock cannot become exclusive", errDeadlock{})
	}
	if !cfg.reentrant {
		return nil, errDeadlock{}
	}
	l := &Lock{h: h}
	if h.others == nil {
		h.others = map[*Lock]bool{}
	}
	h.others[l] = true
	return l, nil
}

// errDeadlock matches ErrDeadlock and ErrHeld.
type errDeadlock struct{}

func (errDeadlock) Error() string   { return ErrDeadlock.Error() }
func (errDeadlock) Unwrap() []error { return []error{ErrDeadlock, ErrHeld} }
