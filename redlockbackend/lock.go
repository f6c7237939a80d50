package redlockbackend

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
)

// lock implements driver.Lock. One call of Acquire may need several tries. The nodes treat
// each try as a separate owner, so a late request of one try cannot affect the next.
type lock struct {
	d      *redlockDriver
	req    driver.Request
	keys   keys
	try    uint64 // the latest try
	number uint64 // the number that a majority has accepted
	waiter waiter

	acquired time.Time // the start of the latest try, from its success until the first release is sent
	lost     bool      // a precheck has not found the lock

	mu       sync.Mutex // guards the fields below
	released bool       // Release was called, so no node may get the lock back
	nextGate *node      // the gate if the release wakes all waiters; nil unless the lock was acquired
	gate     *node      // the gate at which waiters have queued; nil if the release must wake them all
	nodes    []nodeState
}

// nodeState is what a lock knows about one node.
type nodeState struct {
	has        bool   // the node has granted the lock
	unresolved int    // requests with an unknown outcome, which may still acquire the lock there
	unsent     int    // those of them that have failed before they were sent
	removed    uint64 // the latest try that a release has removed, or may have removed
	refused    bool   // the node may have refused a try, and given a waiter a place in its queue
	awaited    uint64 // the latest try that was sent, until it has a result; then 0
	onResult   func() // if not nil, called then
}

func (d *redlockDriver) NewLock(r driver.Request) driver.Lock {
	return &lock{d: d, req: r, keys: d.keys(r), nodes: make([]nodeState, len(d.nodes))}
}

// drift returns the margin for clocks that run at different speeds, and for Redis, which
// rounds expiry times to milliseconds.
func drift(ttl time.Duration) time.Duration { return ttl/100 + 2*time.Millisecond }

// validity returns how long a lock may still be used. elapsed is the time since the client
// sent the requests that acquired or renewed the lock. If the result is not positive, the
// lock may not be used at all.
func validity(ttl, elapsed time.Duration) time.Duration { return ttl - elapsed - drift(ttl) }

// Acquire acquires the lock if a majority of the nodes grants it and accepts its number.
// Otherwise it releases the lock on the nodes that have granted it.
func (l *lock) Acquire(ctx context.Context) (uint64, error) { return l.contend(ctx, manner{}) }

// contend is Acquire in the manner m.
func (l *lock) contend(ctx context.Context, m manner) (uint64, error) {
	const maxTries = 6
	for i := 1; ; i++ {
		start := time.Now()
		r, proposal := l.firstRound(m)
		if i > 2 { // the contenders have had time to give way, so the keys in the way may be leftovers
			r.patience = defaultMinorityTimeout << (i - 2)
		}
		if i == 1 && m.gate != nil {
			if held := l.askGate(ctx, r, m.gate); held != nil {
				return 0, held // no node has granted the lock
			}
		}
		again, err := l.acquire(ctx, r, proposal, start)
		if err == nil {
			l.acquired = start
			return l.number, nil
		}
		// The other contenders need about as long as this try to release their nodes.
		took := time.Since(start)
		if took > r.patience {
			took -= r.patience
		}
		if again && i < maxTries && sleep(ctx, took) {
			continue
		}
		l.undo(ctx)
		// If ctx has ended, the release may be incomplete. Then Acquire must not return a
		// HeldError, which promises that the attempt has left nothing at the nodes.
		if ctx.Err() != nil {
			err = fmt.Errorf("%w: %s", context.Cause(ctx), err.Error())
		}
		return 0, err
	}
}

// undo releases the nodes that a failed try has got.
func (l *lock) undo(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, l.d.minorityTimeout(0))
	defer cancel()
	l.release(ctx, func(int, int) bool { return false })
}

// sleep waits for d. It returns false if ctx ends earlier.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// firstRound starts a try. It returns its first round, which has sent nothing yet, and the number
// that the round proposes.
func (l *lock) firstRound(m manner) (*round[vote], uint64) {
	l.try++
	l.acquired = time.Time{}
	try, proposal := l.try, uint64(l.d.clock().UnixMicro()/10)
	call := l.acquireCall(try, proposal, m)
	return newRound(l.d, l.timeout(), func(n *node, deadline time.Time, done func(vote, error)) {
		l.expect(n, try)
		l.startAcquire(n, deadline, try, call, done)
	}), proposal
}

// acquire completes a try. If it fails and again is true, the next try is likely to succeed.
// Then the caller should try again soon, without a release.
func (l *lock) acquire(ctx context.Context, r *round[vote], proposal uint64, start time.Time) (again bool, err error) {
	d := l.d
	var b ballot
	r.undecided = func() bool { return len(b.left) <= len(d.nodes)-d.quorum }
	failed := r.ask(ctx, d.nodes, func(n *node, v vote) bool {
		b.add(n, v)
		return b.accepted >= d.quorum
	})
	granted, held := len(b.granted), len(b.left)
	switch {
	case b.accepted >= d.quorum:
		l.number = proposal
	case granted >= d.quorum:
		if again, err = l.agree(ctx, &b); err != nil {
			return again, err
		}
	case granted+held >= d.quorum, held > len(d.nodes)-d.quorum:
		l.waiter.refusedBy(b.strongestRival()...)
		again, err = b.leads(l.req.Owner, d.quorum), b.refusal(d.quorum, time.Since(start))
		if !again && !l.req.Waits && len(b.strongestRival())+len(failed) < d.quorum {
			// Nobody holds the lock, so TryLock should not give up yet. The keys may belong to
			// earlier owners whose releases are still on the way.
			l.undo(ctx)
			again = true
		}
		return again, err
	default:
		return false, d.noQuorum("acquire", granted, held, failed)
	}
	if took := time.Since(start); validity(l.req.TTL, took) <= 0 {
		return false, fmt.Errorf("a majority granted the lock, but that took %v, which is too long for a TTL of %v", took, l.req.TTL)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nextGate = b.granted[rand.N(d.quorum)]
	return false, nil
}

// agree runs the second round. It asks nodes that have granted the lock to accept a number
// that is larger than their counters.
func (l *lock) agree(ctx context.Context, b *ballot) (again bool, err error) {
	d, try := l.d, l.try
	number, voters := b.nextNumber(d.quorum)
	accepted, refused := 0, 0
	failed := newRound(d, l.timeout(), func(n *node, deadline time.Time, done func(vote, error)) {
		l.startAccept(n, deadline, try, number, done)
	}).ask(ctx, voters, func(_ *node, v vote) bool {
		if v.verdict == "accepted" {
			accepted++
		} else {
			refused++
		}
		return accepted >= d.quorum
	})
	if accepted < d.quorum {
		// A node refuses if another client has raised its counter since the first round.
		// The next try can succeed.
		return refused > 0, d.noQuorum("agree on a number", accepted, refused, failed)
	}
	l.number = number
	return false, nil
}

// timeout limits the duration of one round.
func (l *lock) timeout() time.Duration { return l.d.majorityTimeout(l.req.TTL) }

// minorityTimeout limits the wait for a node that a round can do without.
func (l *lock) minorityTimeout() time.Duration { return min(l.d.minorityTimeout(0), l.timeout()) }

// expect must be called before a try is sent to n, so that a release knows that the lock may be there.
func (l *lock) expect(n *node, try uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := &l.nodes[n.index]
	s.unresolved++
	s.awaited = try
}

// acquireCall returns the call of acquire.lua that proposes number. All nodes share it, which saves
// most allocations of a round.
func (l *lock) acquireCall(try, number uint64, m manner) redisconn.Call {
	q, client := l.d.quarantine, ""
	if m.queues {
		client = l.d.id
	}
	call := redisconn.Call{
		Script: acquireScript,
		Keys:   []string{l.keys.lock, l.keys.clock, l.keys.dead, l.keys.queue, l.keys.server},
		Args:   []any{l.req.Owner, try, number, l.req.TTL.Milliseconds(), l.req.Metadata, nil, client, l.waiter.ticket, m.yields, q.Milliseconds()},
	}
	if q == 0 {
		call.Keys, call.Args = call.Keys[:4], call.Args[:9]
	}
	return call
}

// startAcquire sends an acquireCall to n.
func (l *lock) startAcquire(n *node, deadline time.Time, try uint64, call redisconn.Call, done func(vote, error)) {
	sends := &redisconn.Sends{TTL: l.req.TTL}
	call.Args = slices.Clone(call.Args)
	call.Args[5] = sends
	n.run(deadline, call, func(r redisconn.Reply) {
		if redisconn.WrongType(r.Err) {
			r.Err = redisnode.Conflict(l.keys.lock)
		}
		v, err := vote{}, r.Err
		if err == nil {
			v, err = parseVote(r.Value)
		}
		reply, _ := r.Value.([]any) // even with an error of the Witness
		if q := redisnode.ParseQuarantine(reply); q != nil && q.Began {
			n.starter.Start(l.d.start, n.runAll, l.d.layout)
		}
		l.mu.Lock()
		s := &l.nodes[n.index]
		if r.Err == nil && !errors.Is(err, redisconn.ErrUnexpected) && !sends.MayArriveLate() {
			s.unresolved--
		} else if sends.Count() == 0 {
			s.unsent++
		}
		s.has = s.has || v.granted()
		s.refused = s.refused || !v.granted() || sends.MayArriveLate()
		var onResult func()
		if s.awaited == try {
			onResult, s.onResult, s.awaited = s.onResult, nil, 0
		}
		l.mu.Unlock()
		if onResult != nil {
			onResult()
		}
		done(v, err)
	})
}

// startAccept proposes the number of the second round to n.
func (l *lock) startAccept(n *node, deadline time.Time, try, number uint64, done func(vote, error)) {
	n.run(deadline, redisconn.Call{
		Script: acceptScript,
		Keys:   []string{l.keys.lock, l.keys.clock},
		Args:   []any{l.req.Owner, try, number},
	}, func(r redisconn.Reply) {
		if r.Err != nil {
			done(vote{}, r.Err)
			return
		}
		done(parseVote(r.Value))
	})
}

// Release removes the lock from all nodes. It succeeds when a majority of the nodes no
// longer has the lock, since others can acquire it then. If nodes are down, it may remain
// unknown whether the lock was still held before. In that case Release returns nil, too.
func (l *lock) Release(ctx context.Context) error {
	d := l.d
	if err := l.precheck(ctx); err != nil {
		return err
	}
	l.acquired = time.Time{}
	l.mu.Lock()
	l.released = true
	if !l.gateWorks() {
		l.gate = nil
	}
	l.mu.Unlock()
	spare := len(d.nodes) - d.quorum
	had, not, failed := l.release(ctx, func(had, not int) bool {
		return had >= d.quorum || not > spare && had+not >= d.quorum
	})
	switch {
	case had+not < d.quorum:
		return d.noQuorum("release", had, not, failed)
	case l.lost, not > spare && !l.waiter.refused: // a waiter had no lock to lose
		return driver.ErrNotHeld
	}
	return nil
}

// precheck asks whether a majority can still have the lock; see redisnode.Prechecks. Unless it returns an
// error, the release must follow.
func (l *lock) precheck(ctx context.Context) error {
	d := l.d
	if l.acquired.IsZero() || !d.prechecks.Admit(time.Since(l.acquired)) {
		return nil
	}
	ctx, cancel := redisnode.PrecheckContext(ctx)
	defer cancel()
	call := l.extendCall()
	call.Args[1] = redisnode.PrecheckTTL.Milliseconds()
	has, not := 0, 0
	r := newRound(d, d.longTimeout(), func(n *node, deadline time.Time, done func(bool, error)) {
		n.run(deadline, call, func(r redisconn.Reply) { done(redisnode.Owned(r)) })
	})
	r.all = true // a node whose connection was closed counts as silent, but its answer may decide
	failed := r.ask(ctx, d.nodes, func(_ *node, owned bool) bool {
		if owned {
			has++
		} else {
			not++
		}
		l.lost = not > len(d.nodes)-d.quorum
		return l.lost || has >= d.quorum
	})
	// A minority that is down must not hold up the release.
	disconnected := slices.DeleteFunc(slices.Clone(failed), func(e NodeError) bool { return !redisconn.Disconnected(e.Err) })
	if len(disconnected) > len(d.nodes)-d.quorum {
		return d.noQuorum("release", has, not, failed)
	}
	return nil
}

// release asks all nodes to remove the lock. It counts the nodes that had the lock, or may
// have had it, and those that did not have it. It returns early if enough returns true for
// these two numbers.
func (l *lock) release(ctx context.Context, enough func(had, not int) bool) (had, not int, failed []NodeError) {
	try, call := l.try, l.releaseCall(l.try)
	r := newRound(l.d, l.d.longTimeout(), func(n *node, deadline time.Time, done func(bool, error)) {
		l.afterAcquire(n, func() { l.startRelease(n, deadline, try, call, done) })
	})
	failed = r.ask(ctx, l.d.nodes, func(_ *node, removed bool) bool {
		if removed {
			had++
		} else {
			not++
		}
		return enough(had, not)
	})
	return had, not, failed
}

// afterAcquire calls release when n has answered the acquire, or has had some time to. The program
// may release the lock before the slower nodes have answered. Usually they answer a moment later.
// A release that is sent earlier must leave a tombstone there, a key that can exist as long as the TTL.
// With five nodes, each short lock would leave one or two.
func (l *lock) afterAcquire(n *node, release func()) {
	l.mu.Lock()
	s := &l.nodes[n.index]
	if s.awaited == 0 {
		l.mu.Unlock()
		release()
		return
	}
	defer l.mu.Unlock()
	timer := time.AfterFunc(min(l.d.minorityTimeout(0), l.d.longTimeout()/2), release)
	s.onResult = func() {
		if timer.Stop() {
			release()
		}
	}
}

// releaseCall returns the call of release.lua, which startRelease adapts to each node.
func (l *lock) releaseCall(try uint64) redisconn.Call {
	l.mu.Lock()
	defer l.mu.Unlock()
	return redisconn.Call{
		Script: releaseScript,
		Keys:   []string{l.keys.lock, l.keys.dead, l.keys.queue},
		Args:   []any{l.req.Owner, try, nil, l.keys.hints, l.req.Name, "", l.d.inboxes(l.req.Name), l.gate != nil},
	}
}

// startRelease sends a releaseCall to n. It tells done whether n had the lock, or may have had it.
func (l *lock) startRelease(n *node, deadline time.Time, try uint64, call redisconn.Call, done func(had bool, err error)) {
	l.mu.Lock()
	s := &l.nodes[n.index]
	had := s.removed == try // an earlier release has removed the lock, or may have removed it
	unresolved := s.unresolved > 0
	needed := s.has || unresolved
	if needed {
		s.removed = max(s.removed, try)
	}
	sends := &redisconn.Sends{TTL: l.req.TTL, Before: unresolved}
	call.Args = slices.Clone(call.Args)
	call.Args[2] = sends
	if n == l.nextGate {
		call.Args[5] = gateSuffix
	}
	// Only the last release concerns the queue: after a failed try, the owner still waits.
	leaves, wakesOne := l.released && l.waiter.polls > 0 && s.refused, l.released && l.gate != nil
	if !leaves && !wakesOne {
		call.Keys, call.Args = call.Keys[:2], call.Args[:6]
	}
	l.mu.Unlock()
	if !needed {
		if leaves { // the reply says nothing about the lock, and the place expires anyway
			end := l.d.begin()
			n.run(deadline, call, func(redisconn.Reply) { end() })
		}
		done(had, nil)
		return
	}
	n.run(deadline, call, func(r redisconn.Reply) {
		removed, err := redisnode.Owned(r)
		if err != nil {
			removed = sends.Count() > 0
		}
		had := had || removed || sends.Count() > 1
		l.mu.Lock()
		// By now it may be known that the acquire was never sent. Such tries would crowd out the
		// real leftovers of a node that is down.
		if err != nil && (s.has || s.unresolved > s.unsent) {
			n.leftovers.add(leftover{l, try, time.Now().Add(l.req.TTL)})
		}
		if !had && s.removed == try {
			s.removed = 0
		}
		l.mu.Unlock()
		done(had, err)
	})
}
