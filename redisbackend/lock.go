package redisbackend

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/share"
	"example.com/distlock/redisbackend/internal/conn"
)

// The recipe. Each step is one script, which compares the owner before it changes anything. Steps 1 and 4
// are in lua/lock.lua.
//
//  1. Acquire: write the lock with SET NX PX, if no other waiter is first. The number for the fencing token is
//     the server's time, or the last number + 1 if that is larger.
//  2. Wait: a refused owner joins a queue, and a message wakes it; see wait.go.
//  3. Renew: set the expiry again.
//  4. Release: delete the key, and wake the first waiter.
//
// If a reply is lost, its request may still arrive. The owner's next request then leaves a tombstone, which
// keeps the late one from acquiring the lock.

// A lock is one owner's attempt to hold a name.
type lock struct {
	b *backend
	driver.Request
	foreign bool // the lock is from lockOf

	polls   int // calls of Poll
	pace    pace
	wait    waitState
	left    footprint // of all calls of Acquire and Poll
	late    bool      // a request of an earlier Acquire or Poll may still reach the server
	removal removal

	acquired time.Duration // since origin; 0 if the owner knows of no grant
}

// A footprint says what the requests for a lock may have left at the server. A later request can only raise it.
type footprint uint8

const (
	neverAsked     footprint = iota // there was no request, but a lock from lockOf may exist all the same
	nothingWritten                  // each request was unsent, or refused by a server that takes no writes
	maybeWritten                    // the server may have the lock, or a place in the queue
)

// footprintOf returns what a call of acquire in lock.lua may have left.
func footprintOf(call *conn.Call, reply redisconn.Reply) footprint {
	// A refusal speaks only for the last copy of the request. An earlier one may have got the lock.
	turnedAway := reply.Value == nil && redisconn.WritesStopped(reply.Err) && call.Sends.Count() == 1
	sent := call.Sends.Count() > 0
	if sent && !turnedAway {
		return maybeWritten
	}
	return nothingWritten
}

// A removal says who may have removed a lock that a release does not find. A later request can only raise it.
type removal uint8

const (
	notReleased   removal = iota // no request of the owner can have removed it
	maybeReleased                // a request of Release whose reply was lost may have removed it
	lostBefore                   // a precheck has not found it, so it was gone before any such request
)

// NewLock implements driver.Driver.
func (b *backend) NewLock(r driver.Request) driver.Lock { return &lock{b: b, Request: r} }

// key returns the lock key. A lock does not keep its keys, which need more memory than all the rest.
func (l *lock) key() string { return l.b.layout.Lock(l.Name) }

// Acquire implements driver.Lock.
func (l *lock) Acquire(ctx context.Context) (uint64, error) {
	number, err := l.acquire(ctx, "")
	if errors.Is(err, driver.ErrNotHeld) { // an earlier copy of the request was refused
		err = &driver.HeldError{Remaining: time.Millisecond}
	}
	return number, err
}

// acquire runs acquire in lock.lua. waiter describes the place in the queue, or is empty if the owner
// does not wait. The error is ErrNotHeld if the owner has a tombstone.
//
// go-redis may repeat the request after a lost reply. If the server then refuses the user's
// credentials, acquire returns a PermanentError although the first request may have acquired
// the lock. Nobody releases that lock, so it stays until its TTL ends.
func (l *lock) acquire(ctx context.Context, waiter string) (uint64, error) {
	l.acquired = 0
	var takeover takeoverWait
	for looks := 0; ; {
		call := l.acquireCall(waiter)
		call.Mergeable = call.Mergeable && l.b.granted[redisnode.Bucket(l.Name)].Load()
		reply := l.b.conn.Send(ctx, call)
		number, ahead, err := l.b.parseAcquire(reply)
		l.pace.observe(ahead)
		unknown := reply.Err != nil || errors.Is(err, redisconn.ErrUnexpected)
		l.late = call.Sends.MayArriveLate() || unknown && call.Sends.Count() > 0
		l.left = max(l.left, footprintOf(call, reply))
		err = l.b.guard.Settle(ctx, l.Name, err)
		switch {
		case err == nil:
			l.hold()
			return number, nil
		case redisconn.WrongType(reply.Err):
			return 0, redisconn.Permanentf("one of the keys %q holds foreign data; use another Prefix or remove the key", call.Keys)
		case errors.Is(err, redisnode.ErrUnchecked) && looks == 0:
			looks++
		case !takeover.retry(ctx, l, err):
			return 0, l.refused(err)
		}
	}
}

// hold records a grant.
func (l *lock) hold() {
	l.acquired = time.Since(origin)
	l.b.granted[redisnode.Bucket(l.Name)].Store(true)
	l.b.ledger.hold(l)
}

// refused returns the caller's error for an error of parseAcquire.
func (l *lock) refused(err error) error {
	if other, ok := errors.AsType[limitError](err); ok {
		return cmp.Or(share.Check(l.limit(), int(other)), redisconn.Unexpected(int64(other)))
	}
	_, paused := errors.AsType[*quarantine.Error](err)
	if _, takeover := errors.AsType[*takeoverError](err); paused || takeover {
		return l.b.conn.At(err)
	}
	return err
}

// Renew implements driver.Lock.
func (l *lock) Renew(ctx context.Context) error { return l.b.RenewAll(ctx, []driver.Lock{l})[0] }

// RenewAll implements driver.BatchRenewer.
func (b *backend) RenewAll(ctx context.Context, locks []driver.Lock) []error {
	ctx, cancel := b.keepingContext(ctx)
	defer cancel()
	calls := make([]redisconn.Call, len(locks))
	for i := range locks {
		l := locks[i].(*lock)
		calls[i] = l.extendCall(l.TTL, i == 0 || b.conn.Sharded()) // one server has one eviction policy
	}
	errs, again := make([]error, len(locks)), false
	for i, reply := range b.extend(ctx, locks, calls) {
		l := locks[i].(*lock)
		if errs[i] = confirmed(reply); errs[i] == nil {
			b.ledger.renew(l)
		}
		again = b.guard.Renewed(ctx, l.Name, reply) || again
	}
	if again {
		for i := range locks {
			l := locks[i].(*lock)
			calls[i] = l.extendCall(l.TTL, false)
		}
		b.conn.Run(ctx, calls...) // the locks are renewed, and the next renewal repeats what fails here
	}
	return errs
}

// keepingContext returns the context for a round trip on which held locks depend. It stops waiting for an unresponsive
// shard in time to return the results of the others.
func (b *backend) keepingContext(ctx context.Context) (context.Context, context.CancelFunc) {
	end, ok := ctx.Deadline()
	if !ok || !b.conn.Routed() {
		return redisconn.ForRenewal(ctx, end), func() {}
	}
	end = end.Add(-time.Until(end) / 4)
	return context.WithDeadline(redisconn.ForRenewal(ctx, end), end)
}

// extend makes the calls that renew locks.
//
// While a slot moves, a Cluster refuses a script unless one server has all its keys. Those of the Guard may not even
// exist. A slow move must not end the locks, so they are then renewed without these keys, unless the user has chosen the
// length of the quarantine.
func (b *backend) extend(ctx context.Context, locks []driver.Lock, calls []redisconn.Call) []redisconn.Reply {
	replies := b.conn.RunConfirmed(ctx, calls...)
	var moving []int
	var plain []redisconn.Call
	for i, r := range replies {
		if l := locks[i].(*lock); isMoving(r.Err) && b.guard.On() && !b.guard.Policy.Chosen {
			call := redisconn.Call{Script: redisnode.ExtendScript, Keys: []string{l.key()}, Args: []any{l.Owner, l.TTL.Milliseconds()}}
			moving, plain = append(moving, i), append(plain, l.forKind(call))
		}
	}
	if len(moving) > 0 {
		for k, r := range b.conn.RunConfirmed(ctx, plain...) {
			replies[moving[k]] = r
		}
	}
	return replies
}

// isMoving reports whether go-redis has given up on a slot that is moving. The two shards answer in turn.
func isMoving(err error) bool {
	return redis.HasErrorPrefix(err, "TRYAGAIN") || redis.HasErrorPrefix(err, "ASK ")
}

// Release implements driver.Lock.
func (l *lock) Release(ctx context.Context) error {
	if l.left == nothingWritten { // a needless release would be repeated for as long as the server fails
		return driver.ErrNotHeld
	}
	l.b.ledger.forget(l)
	if err := l.precheck(ctx); err != nil {
		return err
	}
	err := l.remove(ctx)
	// Not before the reply: if a repair removed the lock first, it would seem to have been lost.
	if err == nil || errors.Is(err, driver.ErrNotHeld) {
		l.b.ledger.release(l)
	}
	return err
}

// Detach implements optional.Detacher.
func (l *lock) Detach() { l.b.ledger.forget(l) }

// precheck asks whether the owner still has the lock; see redisnode.Prechecks. Unless it returns an
// error, the release must follow.
func (l *lock) precheck(ctx context.Context) error {
	believedHeld := l.acquired != 0 && l.removal == notReleased
	if !believedHeld {
		return nil
	}
	admitted := l.b.prechecks.Admit(time.Since(origin) - l.acquired)
	if !admitted {
		return nil
	}
	ctx, cancel := redisnode.PrecheckContext(ctx)
	defer cancel()
	err := confirmed(l.b.conn.Send(ctx, &conn.Call{Call: l.extendCall(redisnode.PrecheckTTL, false)}))
	if redisconn.Disconnected(err) {
		return err
	}
	if errors.Is(err, driver.ErrNotHeld) {
		l.removal = lostBefore
	}
	return nil
}

// remove runs release in lock.lua.
func (l *lock) remove(ctx context.Context) error {
	call := l.releaseCall()
	call.Mergeable = call.Mergeable && l.acquired != 0 // a merged release that finds no lock must be repeated alone
	removed, err := redisnode.Owned(l.b.conn.Send(ctx, call))
	unanswered := err != nil && !redisconn.IsAnswer(err)
	replyLost := call.Sends.Count() > 1 || unanswered && call.Sends.Count() > 0
	if replyLost {
		l.removal = max(l.removal, maybeReleased)
	}
	switch {
	case err != nil:
		return err
	case removed, l.removal == maybeReleased, l.wait != notWaiting:
		return nil
	}
	return driver.ErrNotHeld
}
