// Package attempt owns a driver.Lock, from the first request for the lock to its release. It chooses
// how to ask the server, and lends the driver.Lock to package lease for renewals, to package cleanup for
// the release, and to Once for marks. Its caller decides when to ask again. It knows the lock's holder
// only as a lease.Listener.
package attempt

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/cleanup"
	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/lease"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/optional"
)

// ErrQueued is the error of Ask when the attempt has joined the server's queue. The next Ask waits there.
var ErrQueued = errors.New("distlock: queued")

// IsVerdict reports whether err, the result of Ask, says that the lock was granted or is held.
func IsVerdict(err error) bool {
	return err == nil || errors.Is(err, driver.ErrHeld) || errors.Is(err, ErrQueued)
}

// Timeout returns the time limit of one request for a lock.
func Timeout(ttl time.Duration) time.Duration { return min(ttl/3, task.MaxCall) }

// A Source makes the attempts of a Client.
type Source struct {
	Driver   driver.Driver
	Prompt   bool // see driver.Capabilities
	Clock    *clock.Clock
	Tasks    *task.Group
	Leases   *lease.Keeper
	Sessions *lease.Pool // nil if each lock has a lease of its own
	Cleanups *cleanup.Set
}

// An Attempt is one try to get a lock and, once granted, the lock at the server. One goroutine at a
// time may call the methods that ask and release.
type Attempt struct {
	src     *Source
	name    string
	ttl     time.Duration
	limit   int
	lock    driver.Lock
	session *lease.Session // nil if the lock has a lease of its own
	lease   *lease.Lease   // the session's; without a session, nil until the attempt is granted or queued
	watch   *lease.Watch   // nil unless the lock is held with a fixed lease

	next   step // nil when the attempt is over
	number uint64
	sent   time.Time  // start of the latest request for the lock
	late   *task.Late // of a call that has not returned in time

	fixed     time.Duration // the length of a fixed lease, or 0
	asked     bool          // the running Ask has sent a request
	answered  bool          // the server has granted the lock, or said that it is held
	mayRemain bool          // a call may have left something at the server

	mu       sync.Mutex
	listener lease.Listener // the holder, or the wait in the server's queue
	loss     *lease.Loss
}

// A step is what Ask does next. New chooses the first one by how the driver waits: acquire, poll or enqueue.
type step func(a *Attempt, wait *task.Request) error

// New prepares an attempt, and opens a session for it if necessary. It fills in the Owner, Session and
// Lost of r. A limit above 1 needs a driver.Sharer. fixed is the length of a fixed lease, or 0.
func (src *Source) New(wait *task.Request, r driver.Request, limit int, fixed time.Duration) (_ *Attempt, err error) {
	a := &Attempt{src: src, name: r.Name, ttl: r.TTL, limit: limit, fixed: fixed, next: (*Attempt).acquire}
	var id [16]byte
	var owner [22]byte
	_, _ = rand.Read(id[:]) // never fails
	base64.RawURLEncoding.Encode(owner[:], id[:])
	r.Owner, r.Lost = string(owner[:]), a.revoke
	if src.Sessions != nil {
		if a.session, err = src.Sessions.Join(wait, r, limit, a); err != nil {
			return nil, err
		}
		a.lease, r.Session = a.session.Lease, a.session.Server
	}
	if limit > 1 {
		a.lock = src.Driver.(driver.Sharer).NewSharedLock(r, limit)
	} else {
		a.lock = src.Driver.NewLock(r)
	}
	if r.Waits {
		switch a.lock.(type) {
		case driver.Poller:
			a.next = (*Attempt).poll
		case driver.Queuer:
			a.next = (*Attempt).enqueue
		}
	}
	return a, nil
}

// AvoidQueue makes a new attempt ask without joining the server's queue.
func (a *Attempt) AvoidQueue() { a.next = (*Attempt).acquire }

// Name returns the name of the lock.
func (a *Attempt) Name() string { return a.name }

// TTL returns the TTL that the attempt has requested.
func (a *Attempt) TTL() time.Duration { return a.ttl }

// Limit returns how many owners may hold the lock together.
func (a *Attempt) Limit() int { return a.limit }

// Fixed reports whether the lock has a fixed lease.
func (a *Attempt) Fixed() bool { return a.fixed > 0 }

// Marker returns the lock's driver.Marker, if it is one.
func (a *Attempt) Marker() (driver.Marker, bool) {
	m, ok := a.lock.(driver.Marker)
	return m, ok
}

// Number returns the server's number for the lock, after Ask has returned nil.
func (a *Attempt) Number() uint64 { return a.number }

// Lease returns the lease of the lock, after Ask has returned nil or ErrQueued.
func (a *Attempt) Lease() *lease.Lease { return a.lease }

// Over reports whether the caller needs a new attempt. a may be nil.
func (a *Attempt) Over() bool { return a == nil || a.next == nil }

// Ask asks for the lock once, or waits in the server's queue. asked reports whether it has sent a
// request for the lock. After an error, the attempt goes on if its outcome is unknown or
// if it has a place in the queue; see Over.
func (a *Attempt) Ask(wait *task.Request) (asked bool, err error) {
	a.asked = false
	err = a.next(a, wait)
	a.answered = a.answered || IsVerdict(err)
	switch permanent := task.IsPermanent(err); {
	case err == nil:
		a.next = (*Attempt).granted
		if a.startLease() && a.lease.Check() != nil {
			a.Abandon()
			err = lease.ErrTooLate // or the Client is closing, and then nobody sees the error
		}
	case errors.Is(err, driver.ErrHeld):
	case permanent && !a.mayRemain:
		a.leave()
	case permanent, errors.Is(err, driver.ErrNotHeld), a.late != nil:
		a.Abandon()
	}
	return a.asked, err
}

// acquire asks for the lock without joining a queue. TryLock uses it, and so does Lock if the server has no queue.
func (a *Attempt) acquire(wait *task.Request) error {
	err := a.request(wait, driver.Lock.Acquire)
	if errors.Is(err, driver.ErrHeld) {
		a.leave() // the server has kept nothing
	}
	return err
}

// poll asks a driver.Poller for the lock, and keeps the place in its queue. If a notification has granted the
// lock, its lease counts from the last poll. If that makes it too short, another poll gets the full TTL.
func (a *Attempt) poll(wait *task.Request) error {
	if number, ok := a.lock.(driver.Poller).Granted(); ok && a.fixed == 0 && time.Since(a.sent) < a.src.Leases.Limited(a.ttl)/10 {
		a.number = number
		return nil
	}
	return a.request(wait, func(l driver.Lock, ctx context.Context) (uint64, error) { return l.(driver.Poller).Poll(ctx) })
}

// enqueue joins the queue of a driver.Queuer, or gets the lock if it is free. The place is renewed like a lock.
func (a *Attempt) enqueue(wait *task.Request) error {
	err := a.request(wait, func(l driver.Lock, ctx context.Context) (uint64, error) {
		number, granted, err := l.(driver.Queuer).Enqueue(ctx)
		if err == nil && !granted {
			err = ErrQueued
		}
		return number, err
	})
	switch {
	case errors.Is(err, ErrQueued):
		a.startLease()
		a.next = (*Attempt).waitTurn
	case errors.Is(err, driver.ErrHeld):
		a.leave()
	}
	return err
}

func (a *Attempt) waitTurn(wait *task.Request) error {
	ctx, leave := context.WithCancel(wait)
	defer leave()
	if err := a.listen(waiter(leave)); err != nil {
		return err
	}
	err := a.call(ctx, func(l driver.Lock, ctx context.Context) (uint64, error) { return l.(driver.Queuer).Wait(ctx) })
	if err != nil && !task.IsPermanent(err) && ctx.Err() != nil && wait.Err() == nil {
		return driver.ErrNotHeld // the place was lost
	}
	if err == nil && a.fixed > 0 && a.session == nil {
		a.next = (*Attempt).refill
		return a.refill(wait)
	}
	return err
}

// refill gives a fixed lease its full length. The wait in the server's queue has used up a part.
func (a *Attempt) refill(wait *task.Request) error { return a.lease.Renew(wait) }

// A waiter ends the wait in the server's queue when the place there is lost.
type waiter context.CancelFunc

func (waiter) Renewed(error)          {}
func (leave waiter) Lost(*lease.Loss) { leave() }

// granted is the step of a lock that its holder has handed off.
func (*Attempt) granted(*task.Request) error { return nil }

// request makes a call that may acquire the lock, and applies its error to the session.
func (a *Attempt) request(wait *task.Request, f func(driver.Lock, context.Context) (uint64, error)) error {
	a.sent, a.asked = time.Now(), true
	ctx := wait.Until(a.sent.Add(Timeout(a.ttl)))
	defer ctx.Cancel()
	err := a.call(ctx, f)
	permanent := task.IsPermanent(err)
	a.mayRemain = a.mayRemain || !permanent
	switch {
	case err == nil, a.session == nil, errors.Is(err, driver.ErrHeld), errors.Is(err, ErrQueued):
	case errors.Is(err, driver.ErrNotHeld):
		a.lease.Lose(lease.Revoked, err) // the server says that the session has ended
	case !permanent && a.lease.Check() != nil:
		err = fmt.Errorf("%w: the session was lost during the request: %w", driver.ErrNotHeld, err)
	}
	return err
}

// call calls f, and keeps the number that it returns.
func (a *Attempt) call(ctx context.Context, f func(driver.Lock, context.Context) (uint64, error)) (err error) {
	if a.src.Prompt {
		a.number, err = f(a.lock, ctx)
		return err
	}
	a.late, err = a.src.Tasks.Call(ctx, func(ctx context.Context) (err error) {
		a.number, err = f(a.lock, ctx) // nobody reads it after a late call
		return err
	})
	return err
}

// startLease reports whether it has started a lease. Acquiring a lock does not extend a session.
func (a *Attempt) startLease() bool {
	if a.lease != nil {
		return false
	}
	a.lease = a.src.Leases.Start(a.lock, driver.Expiry{From: a.sent, TTL: a.ttl}, a)
	return true
}

// Hold reports renewals and the loss to holder from now on. It fails if the lock is lost.
func (a *Attempt) Hold(holder lease.Listener) error {
	if a.fixed > 0 && a.session == nil {
		a.lease.Fix()
	}
	if a.fixed > 0 && (a.session == nil || a.fixed < a.lease.TTL()) { // otherwise the session's renewals come often enough
		a.watch = a.lease.Watch(a.name, a.number, a.fixed, a.revoke)
	}
	return a.listen(holder)
}

// Check returns the loss of the lock, or nil. The holder may not have been told yet.
func (a *Attempt) Check() *lease.Loss {
	a.mu.Lock()
	defer a.mu.Unlock()
	return cmp.Or(a.lease.Check(), a.loss)
}

func (a *Attempt) listen(l lease.Listener) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.loss != nil:
		return errors.Join(driver.ErrNotHeld, a.loss.Err)
	case a.lease.Check() != nil:
		return driver.ErrNotHeld
	}
	a.listener = l
	return nil
}

// Renewed implements lease.Listener.
func (a *Attempt) Renewed(err error) {
	a.mu.Lock()
	l := a.listener
	a.mu.Unlock()
	if l != nil {
		l.Renewed(err)
	}
}

// Lost implements lease.Listener.
func (a *Attempt) Lost(loss *lease.Loss) {
	a.mu.Lock()
	l := a.listener
	a.loss = loss
	a.mu.Unlock()
	if l != nil {
		l.Lost(loss)
	}
}

// revoke is driver.Request.Lost, which must not block. When it returns, the lock no longer counts as held.
func (a *Attempt) revoke(reason error) {
	loss := &lease.Loss{Cause: lease.Revoked, Err: reason}
	a.mu.Lock()
	a.loss = loss
	a.mu.Unlock()
	a.src.Clock.Urgent.Soon(func() { a.Lost(loss) })
}

// Release tries to release the lock. It returns nil if the server has confirmed that.
func (a *Attempt) Release() *cleanup.Cleanup {
	l := a.remains()
	a.leave()
	return a.src.Cleanups.Release(l)
}

// ReleaseAfter releases a lost lock in the background, when its holders have had time to stop. working is
// cleanup.Lock.Working.
func (a *Attempt) ReleaseAfter(grace time.Duration, working bool) *cleanup.Cleanup {
	defer a.leave() // not earlier: a session that is lost meanwhile must wait for the holders
	l := a.remains()
	l.SessionLost = a.session != nil && a.lease.Check() != nil
	l.Working = working
	return a.src.Cleanups.Start(l, grace)
}

// CanDetach reports whether the lock can outlive its Client.
func (a *Attempt) CanDetach() bool {
	_, prepares := a.lock.(optional.DetachPreparer)
	return a.session == nil || prepares
}

// PrepareDetach calls the optional.DetachPreparer, if the lock is one. It may overlap with the other methods.
func (a *Attempt) PrepareDetach(ctx context.Context, left time.Duration) error {
	if l, ok := a.lock.(optional.DetachPreparer); ok {
		return l.PrepareDetach(ctx, left)
	}
	return nil
}

// Detach leaves a granted lock at the server for the rest of its lease.
func (a *Attempt) Detach() {
	if l, ok := a.lock.(optional.Detacher); ok {
		l.Detach()
	}
	a.leave() // not earlier, since the session may then end
}

// Abandon removes in the background what the attempt may have left at the server, unless it is Over.
func (a *Attempt) Abandon() {
	if !a.Over() {
		a.src.Cleanups.Start(a.remains(), 0)
		a.leave()
	}
}

func (a *Attempt) remains() cleanup.Lock {
	l := cleanup.Lock{Name: a.name, TTL: a.ttl, Handle: a.lock, Late: a.late, Doubtful: !a.answered}
	if a.lease != nil {
		l.Valid = a.lease.Valid()
	}
	if a.session != nil {
		l.Session = a.session.Cleanup
	}
	return l
}

// leave ends the attempt and its use of the lease.
func (a *Attempt) leave() {
	a.next = nil
	if a.watch != nil {
		a.watch.Stop()
	}
	if a.session != nil {
		a.session.Leave(a)
	} else if a.lease != nil {
		a.lease.Stop()
	}
}
