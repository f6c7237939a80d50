package distlock

import (
	"fmt"
	"time"
)

// Detach makes the Client forget a lock without releasing it, so that the lock can outlive the process.
// The server keeps it until its lease ends, or until any process calls [Client.ForceUnlock] with its name
// and token. Nobody renews it, and nobody learns of its loss. Detach sends no request.
//
// So a quarantine protects a detached lock only for its length, 30 s by default on Redis, Redlock and PostgreSQL.
// If the server loses a longer lease, somebody else can get the lock before its ValidUntil. Fence the work with the token.
//
// The handle ends as it does at Unlock, so read ValidUntil first. A later Unlock releases nothing,
// and returns ErrNotHeld.
//
// The lock must be exclusive, have [WithFixedLease] but not [WithMaxHold], and not be re-entered. Otherwise
// the error matches ErrInvalid. On ZooKeeper and etcd, where a lock ends with its Client's session, it
// matches ErrUnsupported. After these errors the lock is still held. Other errors are those of [Lock.Renew]
// for a lock that was lost or released.
func (l *Lock) Detach() error {
	if l.isZero() {
		return ErrNotHeld
	}
	h, now := l.h, time.Now()
	h.c.tasks.Add() // Close waits for the event
	defer h.c.tasks.Done()
	h.checkLoss()
	if err := h.detach(&l.handle); err != nil {
		return h.wrap("detach", err)
	}
	h.attempt.Detach()
	h.queue.Pass()
	h.reportReleased(now, nil)
	return nil
}

var errDetached = fmt.Errorf("%w from this Client by Detach", ErrReleased)

// detach ends h, unless hd has ended or the lock needs its Client.
func (h *holder) detach(hd *handle) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case hd.err != nil:
		return notHeldError(hd.err)
	case h.c.attempts.Sessions != nil:
		return fmt.Errorf("%w: a lock ends with the session of its Client", ErrUnsupported)
	case !h.attempt.Fixed():
		return invalid("the lock", "needs WithFixedLease, since nobody would renew it")
	case h.attempt.Limit() > 1:
		return invalid("the lock", "must be exclusive, without Shared or WithLimit")
	case h.limits != nil:
		return invalid("the lock", "must not have WithMaxHold, from the call or the Client, since nobody would enforce it")
	case len(h.others) > 0:
		return invalid("the lock", "is re-entered, and another handle may rely on it")
	}
	h.endLocked(errDetached)
	return nil
}
