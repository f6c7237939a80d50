package redisbackend

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"strconv"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/internal/lib/share"
)

// All waiters queue, although both scripts must then look at the queue. If a release woke them all, all
// but one would ask in vain, which is slower than taking turns. An option would double the cases to test,
// and clients without the queue would starve behind those with it.
//
// A release grants the lock only to a waiter that is almost surely alive; see serve in release.lua. On a
// hot name that is every waiter, so a cycle takes two requests. The alternatives are worse:
//
//   - Always grant. Then each waiter that has died in the last 3 s costs a TTL.
//   - Never grant. Then a cycle takes three requests, and a change of holder two round trips instead of
//     one.
//   - Grant for three heartbeats, and let the new holder renew. Then a pause of 3 s would give two
//     holders to a user who has chosen a TTL of 30 s.

var (
	//go:embed queue.lua
	queueSource string
	//go:embed acquire.lua
	acquireSource string
	//go:embed release.lua
	releaseSource string
	//go:embed merge.lua
	mergeSource string
	//go:embed inspect.lua
	inspectSource string
	//go:embed owners.lua
	ownersSource string

	guardSource = redisnode.QuarantineSource + redisnode.TakeoverSource

	acquireScript = redisconn.NewScript(guardSource + queueSource + acquireSource + mergeSource)
	releaseScript = redisconn.NewScript(guardSource + queueSource + releaseSource + mergeSource)
	inspectScript = redisconn.NewScript(queueSource + inspectSource)
	ownersScript  = redisconn.NewScript(ownersSource)

	precheckScript = redisnode.Extend
)

// lock implements driver.Poller and driver.Marker. Each request is one script, which compares the
// owner before it changes anything.
//
// It is not a driver.Queuer, whose Wait would need a copy of the core's subscriptions, pauses and
// retries.
type lock struct {
	d *redisDriver
	driver.Request

	polls    int  // calls of Poll
	waiting  bool // the owner has polled, and knows of no grant
	late     bool // a request of an earlier Acquire or Poll may still reach the server
	released bool // a request of Release whose reply was lost may have removed the lock
	lost     bool // a precheck has not found the lock
	pace     pace

	acquired time.Duration // since origin; 0 if the owner knows of no grant
}

var _ driver.Poller = (*lock)(nil)

// NewLock implements driver.Driver.
func (d *redisDriver) NewLock(r driver.Request) driver.Lock { return &lock{d: d, Request: r} }

// key returns the lock key. A lock does not keep its keys, which need more memory than all the rest.
func (l *lock) key() string { return l.d.layout.Lock(l.Name) }

// Acquire implements driver.Lock.
func (l *lock) Acquire(ctx context.Context) (uint64, error) {
	number, err := l.acquireOrTakeOver(ctx, "")
	if errors.Is(err, driver.ErrNotHeld) { // an earlier copy of the request was refused
		err = &driver.HeldError{Remaining: time.Millisecond}
	}
	return number, err
}

// Poll implements driver.Poller.
func (l *lock) Poll(ctx context.Context) (uint64, error) {
	if l.polls++; l.polls > 1 {
		l.d.ledger.forget(l) // distlock does not use a grant that has come too late
	}
	life := 3 * heartbeat(l.TTL).Milliseconds()
	number, err := l.acquireOrTakeOver(ctx, strconv.FormatInt(life, 10)+" "+strconv.Itoa(l.polls)+" "+l.d.id)
	l.waiting = err != nil
	if held, ok := errors.AsType[*driver.HeldError](err); ok {
		pause := l.pace.pause(l.TTL)
		held.Remaining = min(cmp.Or(held.Remaining, pause), pause)
	}
	return number, err
}

// Granted implements driver.Poller. A grant names the last poll that the server has received.
// One for an earlier poll does not count: it may have expired before the latest poll.
func (l *lock) Granted() (number uint64, ok bool) {
	// The lease counts from the last poll, since the waiter cannot know how long the message took.
	if !l.waiting || l.d.opt.ReplicaAck.N > 0 || l.shared() { // only a poll waits for the replicas, or wakes other sharers
		return 0, false
	}
	poll := l.Owner + "." + strconv.Itoa(l.polls)
	l.d.notifier.each(l.d.inbox(l.Name), func(s *subscription) {
		if s.last.poll == poll {
			number = s.last.number
		}
	})
	if l.waiting = number == 0; !l.waiting {
		l.hold()
	}
	return number, !l.waiting
}

// hold records a grant.
func (l *lock) hold() {
	l.acquired = time.Since(origin)
	l.d.ledger.hold(l)
}

// acquire runs acquire.lua. waiter describes the place in the queue, or is empty if the owner
// does not wait. The error is ErrNotHeld if the owner has a tombstone.
//
// go-redis may repeat the request after a lost reply. If the server then refuses the user's
// credentials, acquire returns a PermanentError although the first request may have acquired
// the lock. Nobody releases that lock, so it stays until its TTL ends.
func (l *lock) acquire(ctx context.Context, waiter string) (uint64, error) {
	l.acquired = 0
	c := l.newCall(acquireScript, waiter)
	r, sends := l.d.call(ctx, l.d.acquires, c), &c.sends
	number, ahead, err := parseAcquire(r)
	l.pace.observe(ahead)
	l.late = sends.MayArriveLate() || (r.Err != nil || errors.Is(err, redisconn.ErrUnexpected)) && sends.Count() > 0
	if redisconn.WrongType(r.Err) {
		return 0, &driver.PermanentError{Err: fmt.Errorf("one of the keys %q holds foreign data; use another Prefix or remove the key", c.alone().Keys)}
	}
	if other, ok := errors.AsType[limitError](err); ok {
		return 0, cmp.Or(share.Check(l.limit(), int(other)), redisconn.Unexpected(r.Value))
	}
	if q, ok := errors.AsType[*redisnode.QuarantineError](err); ok {
		if q.Began {
			l.d.starter.Start(func(f func()) { go f() }, l.d.runUnconfirmed, l.d.layout)
		}
		return 0, l.d.at(err)
	}
	if err == nil {
		l.hold()
	}
	return number, err
}

// A limitError is the limit of sharers that disagree with the caller.
type limitError int64

func (limitError) Error() string { return driver.ErrLimit.Error() }

// parseAcquire reads a reply of acquire.lua. ahead is -1 unless the reply has it.
func parseAcquire(r redisconn.Reply) (number uint64, ahead int64, err error) {
	text, _ := r.Value.(string)
	list, _ := r.Value.([]any)
	switch q, takeover := redisnode.ParseQuarantine(list), parseTakeover(list); {
	case text != "" && r.Err == nil: // with an error, too few replicas have confirmed the lock
		if number, err := strconv.ParseUint(text, 10, 64); err == nil && number > 0 {
			return number, -1, nil
		}
	case q != nil:
		return 0, -1, q
	case takeover != nil:
		return 0, -1, takeover
	case len(list) == 1 && list[0] == "dead":
		return 0, -1, driver.ErrNotHeld
	case len(list) == 2 && list[0] == "limit":
		if limit, ok := list[1].(int64); ok {
			return 0, -1, limitError(limit)
		}
	case len(list) == 2 && list[0] == "conflict":
		if key, ok := list[1].(string); ok {
			return 0, -1, redisnode.Conflict(key)
		}
	case (len(list) == 3 || len(list) == 4) && list[0] == "held":
		left, ok1 := list[1].(int64)
		metadata, ok2 := list[2].(string)
		ahead, ok3 := int64(-1), true
		if len(list) == 4 {
			ahead, ok3 = list[3].(int64)
		}
		if ok1 && ok2 && ok3 {
			return 0, ahead, &driver.HeldError{Remaining: redisconn.TimeLeft(left), Metadata: metadata}
		}
	}
	return 0, -1, cmp.Or(r.Err, redisconn.Unexpected(r.Value))
}

// confirmed returns nil if r says that the owner has the lock, and ErrNotHeld if it says that the
// owner does not.
func confirmed(r redisconn.Reply) error {
	owned, err := redisnode.Owned(r)
	if err == nil && !owned {
		return driver.ErrNotHeld
	}
	return err
}

// Renew implements driver.Lock.
func (l *lock) Renew(ctx context.Context) error { return l.d.RenewAll(ctx, []driver.Lock{l})[0] }

// RenewAll implements driver.BatchRenewer.
func (d *redisDriver) RenewAll(ctx context.Context, locks []driver.Lock) []error {
	if end, ok := ctx.Deadline(); ok && d.shards != nil {
		// Stop waiting for a silent shard in time to return the results of the others.
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, end.Add(-time.Until(end)/4))
		defer cancel()
	}
	calls := make([]redisconn.Call, len(locks))
	for i := range locks {
		l := locks[i].(*lock)
		calls[i] = l.extendCall(l.TTL)
	}
	errs := make([]error, len(locks))
	for i, reply := range d.run(ctx, d.opt.ReplicaAck, calls...) {
		if errs[i] = confirmed(reply); errs[i] == nil {
			d.ledger.renew(locks[i].(*lock))
		}
	}
	return errs
}

func (l *lock) extendCall(ttl time.Duration) redisconn.Call {
	call := redisconn.Call{Script: redisnode.Extend, Keys: []string{l.key()}, Args: []any{l.Owner, ttl.Milliseconds()}}
	if l.d.quarantine > 0 {
		call.Keys, call.Args = append(call.Keys, l.d.layout.Leases(l.Name)), append(call.Args, l.d.quarantine.Milliseconds())
	}
	if l.shared() {
		return l.d.forSharers(sharerExtendScript, l.Name, call)
	}
	return call
}

// Release implements driver.Lock.
func (l *lock) Release(ctx context.Context) error {
	l.d.ledger.forget(l)
	if err := l.precheck(ctx); err != nil {
		return err
	}
	err := l.remove(ctx)
	// Not before the reply: if a repair removed the lock first, it would seem to have been lost.
	if err == nil || errors.Is(err, driver.ErrNotHeld) {
		l.d.ledger.release(l)
	}
	return err
}

// precheck asks whether the owner still has the lock; see redisnode.Prechecks. Unless it returns an
// error, the release must follow.
func (l *lock) precheck(ctx context.Context) error {
	if l.acquired == 0 || l.released || l.lost || !l.d.prechecks.Admit(time.Since(origin)-l.acquired) {
		return nil
	}
	ctx, cancel := redisnode.PrecheckContext(ctx)
	defer cancel()
	err := confirmed(l.d.call(ctx, l.d.releases, l.newCall(precheckScript, "")))
	if redisconn.Disconnected(err) {
		return err
	}
	l.lost = errors.Is(err, driver.ErrNotHeld)
	return nil
}

// remove runs release.lua.
func (l *lock) remove(ctx context.Context) error {
	c := l.newCall(releaseScript, "")
	sends := &c.sends
	removed, err := redisnode.Owned(l.d.call(ctx, l.d.releases, c))
	refused := redisconn.IsAnswer(err)
	l.released = l.released || sends.Count() > 1 || err != nil && sends.Count() > 0 && !refused
	switch {
	case err != nil:
		return err
	case removed, l.released && !l.lost, l.waiting:
		return nil
	}
	return driver.ErrNotHeld
}

// Marked implements driver.Marker.
func (l *lock) Marked(ctx context.Context) (bool, error) {
	mark, err := l.d.read(ctx, l.d.layout.Done(l.Name))
	return mark.Owner != "", err
}

// Mark implements driver.Marker.
func (l *lock) Mark(ctx context.Context, keep time.Duration) error {
	return confirmed(l.d.run(ctx, l.d.opt.ReplicaAck, redisconn.Call{
		Script: redisnode.Mark,
		Keys:   []string{l.key(), l.d.layout.Done(l.Name)},
		Args:   []any{l.Owner, keep.Milliseconds()},
	})[0])
}
