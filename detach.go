package distlock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/lease"
	"example.com/distlock/internal/core/task"
)

// Detach turns a lock into a hold, which outlives its Client and its process. The server keeps a hold until its fixed
// lease ends. Any process that has its name and token can lengthen it with [Client.Extend], or release it with
// [Client.ForceUnlock].
//
// Nobody renews a hold, and nobody learns of its loss. So a quarantine protects it only for its length, 30 s by default
// on Redis, Redlock and PostgreSQL, and not from a Client on loopback if the server loses all data. If the server loses a
// longer lease, somebody else can get the lock before its end. Fence the work with the token. Except on etcd, nil does not
// prove that the server still has the lock; Extend does.
//
// The handle ends as it does at Unlock, so read ValidUntil first. A later Unlock releases nothing,
// and returns ErrNotHeld.
//
// The lock must be exclusive, have [WithFixedLease] but not [WithMaxHold], and not be re-entered. Otherwise
// the error matches ErrInvalid. On ZooKeeper, where a lock ends with its Client's session, it matches ErrUnsupported.
//
// On etcd, Detach needs the server. On Redlock, it gives the lock to all nodes that answer. It takes at most 5 s. After
// an error, the lock is still held, unless the error matches ErrNotHeld: then it was lost or released. Call Unlock in
// either case.
func (l *Lock) Detach() error {
	if l.isZero() {
		return ErrNotHeld
	}
	h := l.h
	h.c.tasks.Add() // Close waits for the event
	defer h.c.tasks.Done()
	h.checkLoss()
	left, err := h.detachable(&l.handle)
	if err == nil {
		err = h.finishDetach(&l.handle, h.prepareDetach(left))
	}
	if err != nil {
		return h.wrap("detach", err)
	}
	h.queue.Pass()
	h.reportReleased(time.Now(), nil)
	return nil
}

// Extend makes the hold with this name and token last for at least d from now, by the server's clock. A hold is a lock
// after [Lock.Detach], in whichever process that was called. Extend keeps its token, and never shortens it. If the hold
// has ended, the error matches ErrNotHeld.
//
// As with [WithFixedLease], count on nine tenths of d, from before the call. Extend promises nothing for a lock that a
// Client still holds; use [Lock.Renew] for that.
//
// Extend does not retry after an error, and takes at most 5 s. Calling it again does no harm. On ZooKeeper, the error
// matches ErrUnsupported.
func (c *Client) Extend(ctx context.Context, name string, token Token, d time.Duration) error {
	bad := checkName("Name", name)
	switch {
	case d <= 0:
		bad = invalid("the extension", "must be positive, got %v", d)
	case c.caps.MaxTTL > 0 && d > c.caps.MaxTTL:
		bad = invalid("the extension", "must be at most %v on %s, got %v", c.caps.MaxTTL, c.caps.Backend, d)
	}
	_, err := inspect(ctx, c, "extend", name, bad, func(ctx context.Context, e driver.Extender) (struct{}, error) {
		if token.number() == 0 { // as Inspect returns it for a free lock
			return struct{}{}, ErrNotHeld
		}
		return struct{}{}, e.Extend(ctx, name, token.number(), roundUp(d, c.caps.TTLQuantum))
	})
	return err
}

// roundUp returns the first multiple of quantum that is at least d, or d if there is none.
func roundUp(d, quantum time.Duration) time.Duration {
	if down := d.Truncate(quantum); down < d {
		return max(d, down+quantum)
	}
	return d
}

var errDetached = fmt.Errorf("%w from this Client by Detach", ErrReleased)

// detachable returns for how much longer the server must keep the lock. It fails if hd has ended, or the lock needs its Client.
func (h *holder) detachable(hd *handle) (left time.Duration, _ error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case hd.err != nil:
		return 0, notHeldError(hd.err)
	case !h.attempt.CanDetach():
		return 0, fmt.Errorf("%w: a lock ends with the session of its Client", ErrUnsupported)
	case !h.attempt.Fixed():
		return 0, invalid("the lock", "needs WithFixedLease, since nobody would renew it")
	case h.attempt.Limit() > 1:
		return 0, invalid("the lock", "must be exclusive, without Shared or WithLimit")
	case h.limits != nil && h.limits.max.Length > 0:
		return 0, invalid("the lock", "must not have WithMaxHold, from the call or the Client, since nobody would enforce it")
	case len(h.others) > 0:
		return 0, invalid("the lock", "is re-entered, and another handle may rely on it")
	}
	valid := time.Until(h.limits.earlier(h.attempt.Lease().End()))
	if h.limits == nil {
		return valid + h.c.cfg.margin.For(h.attempt.TTL()), nil
	}
	// On a session, the fixed lease has no safety margin, but ValidUntil must stay true after Detach.
	return max(time.Until(h.limits.fixed.End()), valid+valid/9), nil
}

// prepareDetach sends the requests of Detach. The lock is lost if it is gone, or may have left its session.
func (h *holder) prepareDetach(left time.Duration) error {
	ctx := h.c.tasks.Request(context.WithoutCancel(h.ctx), time.Now().Add(task.MaxCall))
	defer ctx.Cancel()
	err := classify(h.attempt.PrepareDetach(ctx, left))
	if _, inDoubt := errors.AsType[lease.RemainsError](err); inDoubt || errors.Is(err, ErrNotHeld) {
		h.revoke(err)
	}
	h.checkLoss()
	return err
}

// finishDetach ends h, unless hd has ended meanwhile, or prepareDetach has failed with err.
func (h *holder) finishDetach(hd *handle, err error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case hd.err != nil:
		return notHeldError(hd.err)
	case err != nil:
		return err
	}
	h.endLocked(errDetached)
	h.attempt.Detach() // a session that is lost waits for the mutex, so it cannot end the hold
	return nil
}
