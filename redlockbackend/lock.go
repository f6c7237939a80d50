package redlockbackend

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/redlockbackend/internal/conn"
)

// The recipe:
//
//  1. Propose the time of the client's clock as the number of the fencing token.
//  2. Ask all nodes at once to SET the lock key NX PX, and to accept the number.
//  3. If a majority has done both, the lock is held.
//  4. If a majority has only set the key, ask it to accept its largest counter + 1 (agree).
//  5. Otherwise, or if the TTL is used up, delete the keys again. After a split vote, the owner with the most
//     nodes keeps them, and tries again; see split.go.
//  6. To renew, extend the key on all nodes. A majority must still have it.
//  7. To release, delete the key on all nodes.
//
// The folder lua has what a node does in steps 2, 4 and 7, and wait.go how an owner waits. scripts.go sends each
// step to one node, and votes.go counts the replies.

// lock implements driver.Lock. One call of Acquire may need several tries. The nodes treat
// each try as a separate owner, so a late request of one try cannot affect the next.
type lock struct {
	b       *backend
	req     driver.Request
	keys    keys
	try     uint64 // the latest try
	number  uint64 // the number that a majority has accepted
	waiter  waiter
	foreign bool // the lock is another client's; see lockOf

	sightings sightings

	acquired   time.Time   // the start of the latest try, from its success until the first release is sent
	lost       bool        // a precheck has not found the lock
	endangered atomic.Bool // its latest renewal has failed, so it may depend on a node that new locks can do without

	mu       sync.Mutex // guards the fields below
	released bool       // Release was called, so no node may get the lock back
	nextGate *conn.Node // the gate if the release wakes all waiters; nil unless the lock was acquired
	gate     *conn.Node // the gate at which waiters have queued; nil if the release must wake them all
	nodes    []nodeState
}

func (b *backend) NewLock(r driver.Request) driver.Lock {
	return &lock{b: b, req: r, keys: b.keys(r), nodes: make([]nodeState, len(b.group.Nodes))}
}

// Acquire ignores the waiters. Poll queues with them.
func (l *lock) Acquire(ctx context.Context) (uint64, error) { return l.acquire(ctx, queueMode{}) }

// acquire returns the number of the lock if a majority of the nodes grants the lock and accepts the number.
// If contenders split the vote, it tries again.
func (l *lock) acquire(ctx context.Context, mode queueMode) (uint64, error) {
	retries := retrier{waits: l.req.Waits}
	for i := 1; ; i++ {
		l.try++
		l.acquired = time.Time{}
		start, proposal := time.Now(), uint64(l.b.clock().UnixMicro()/10)

		round := conn.NewRound(l.b.group, l.acquireRequest(l.try, proposal, mode))
		round.Timeout = l.timeout()
		if i == 1 {
			if held := l.askGate(ctx, round, mode.gate); held != nil {
				return 0, held // no node has granted the lock
			}
		}
		var votes ballot
		round.Undecided = func() bool { return l.b.blocked(&votes) || l.b.mayBePaused(&votes, round.Failed) }
		round.Patience = patience
		for n, v := range round.Answers(ctx) {
			if votes.add(n, l.sightings.date(v, start)); votes.accepted >= l.b.quorum {
				break
			}
		}
		votes.failed = round.Failed

		next, err := l.decide(ctx, &votes, proposal, start)
		if err == nil {
			l.acquired = start
			l.chooseGate(votes.granted)
			return l.number, nil
		}
		took := time.Since(start)
		if next == retry && retries.pause(ctx, took) {
			continue
		}
		l.undo(ctx)
		if next == watch {
			if err = l.watch(ctx, &retries, took, err); err == nil {
				continue
			}
		}
		// If ctx has ended, the release may be incomplete. Then Acquire must not return a
		// HeldError, which promises that the attempt has left nothing at the nodes.
		if ctx.Err() != nil {
			err = fmt.Errorf("%w: %s", context.Cause(ctx), err.Error())
		}
		return 0, err
	}
}

// decide completes a try after its first round, and sets the number of the lock. If the try has failed, it
// also returns the next step.
func (l *lock) decide(ctx context.Context, votes *ballot, proposal uint64, start time.Time) (step, error) {
	b, granted, held := l.b, len(votes.granted), votes.refusals()
	switch {
	case votes.accepted >= b.quorum:
		l.number = proposal
	case granted >= b.quorum:
		if next, err := l.agree(ctx, votes); err != nil {
			return next, err
		}
	case granted+held >= b.quorum, held > b.spare:
		l.waiter.refusedBy(votes.strongestRival()...)
		return l.refused(votes, time.Since(start))
	default:
		return stop, b.noQuorum("acquire", tally{granted, held, votes.failed})
	}
	if took := time.Since(start); validity(l.req.TTL, took) <= 0 {
		return stop, fmt.Errorf("a majority granted the lock, but that took %v, which is too long for a TTL of %v", took, l.req.TTL)
	}
	return stop, nil
}

// agree runs the second round. It asks nodes that have granted the lock to accept a number
// that is larger than their counters.
func (l *lock) agree(ctx context.Context, votes *ballot) (step, error) {
	number, voters := votes.nextNumber(l.b.quorum)
	try := l.try
	round := conn.NewRound(l.b.group, send(func(n *conn.Node) redisconn.Call { return l.acceptCall(n, try, number) }, parseAccepted))
	round.Nodes, round.Timeout = voters, l.timeout()
	if accepted := count(ctx, round, l.b.won); !l.b.won(accepted) {
		// A node refuses if another client has raised its counter since the first round.
		// The next try can succeed.
		next := stop
		if accepted.no > 0 {
			next = retry
		}
		return next, l.b.noQuorum("agree on a number", accepted)
	}
	l.number = number
	return stop, nil
}

// undo releases the nodes that a failed try has got.
func (l *lock) undo(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, l.b.group.MinorityTimeout(0))
	defer cancel()
	count(ctx, l.releaseRound(), nil)
}

// timeout limits one round of a try, whose duration is subtracted from the TTL.
func (l *lock) timeout() time.Duration { return min(l.b.group.MajorityTimeout(), l.req.TTL/4) }

// drift returns the margin for clocks that run at different speeds, and for Redis, which
// rounds expiry times to milliseconds. The holder's deadline has the Client's safety margin, which is larger.
func drift(ttl time.Duration) time.Duration { return ttl/100 + 2*time.Millisecond }

// validity returns how long a lock may still be used. elapsed is the time since the client
// sent the requests that acquired or renewed the lock. If the result is not positive, the
// lock may not be used at all.
func validity(ttl, elapsed time.Duration) time.Duration { return ttl - elapsed - drift(ttl) }

func (l *lock) Renew(ctx context.Context) error { return l.b.RenewAll(ctx, []driver.Lock{l})[0] }

// RenewAll returns as soon as a majority of the nodes has extended each lock. The rest happens in the
// background: slower nodes extend the locks, and nodes that have lost a lock get it back.
func (b *backend) RenewAll(ctx context.Context, handles []driver.Lock) []error {
	locks := make([]*lock, len(handles))
	for i, l := range handles {
		locks[i] = l.(*lock)
	}
	results := make(chan []error, 1)
	background, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, func() { cancel(ctx.Err()) })()
	b.group.Go(func() {
		defer cancel(nil)
		b.renew(background, locks, results)
	})
	return <-results
}

// renew extends the locks with one pipeline for each node. It sends their errors to results as soon as they
// are known.
func (b *backend) renew(ctx context.Context, locks []*lock, results chan<- []error) {
	start, extended := time.Now(), make([]tally, len(locks))
	// In a process that holds thousands of locks, many renewals are due at once and may be
	// slow. They may take longer than an attempt to acquire a lock, since the locks are
	// still valid in the meantime. An eighth of the TTL leaves time for several renewals.
	shortest := slices.MinFunc(locks, func(x, y *lock) int { return cmp.Compare(x.req.TTL, y.req.TTL) })
	timeout := max(b.opt.NodeTimeout, shortest.timeout(), shortest.req.TTL/8)
	end := start.Add(min(timeout, shortest.req.TTL/4)) // a Client waits no longer
	var voters conn.Voters
	round := conn.Ask(redisconn.ForRenewal(ctx, end), b.group, func(ctx context.Context, n *conn.Node) ([]redisconn.Reply, error) {
		return b.extend(ctx, &voters, n, locks)
	})
	round.Timeout = timeout
	round.Undecided = func() bool { return true } // a slow node may need a refill, and the caller does not wait for that
	round.Urgent = slices.ContainsFunc(locks, func(l *lock) bool { return l.endangered.Load() })

	report := sync.OnceFunc(func() {
		errs := make([]error, len(locks))
		for i, t := range extended {
			t.failed = append(t.failed, round.Failed...)
			errs[i] = b.outcome("renew", t)
			locks[i].endangered.Store(errs[i] != nil)
		}
		results <- errs
	})
	missing := make(map[int][]*conn.Node) // the nodes that do not have a lock, by its index
	for n, replies := range round.Answers(ctx) {
		for i, reply := range replies {
			if has, err := redisnode.Owned(reply); err != nil {
				extended[i].failed = append(extended[i].failed, conn.Failure{Node: n, Err: err})
			} else if extended[i].add(has); !has {
				missing[i] = append(missing[i], n)
			}
		}
		if all(extended, b.decided) {
			report()
		}
	}
	report()
	maps.DeleteFunc(missing, func(i int, _ []*conn.Node) bool { return !b.won(extended[i]) })
	b.refill(ctx, start, locks, missing)
}

// extend renews the locks on one node. One of them also asks for the eviction policy, which only a renewal that
// succeeds can do.
func (b *backend) extend(ctx context.Context, voters *conn.Voters, n *conn.Node, locks []*lock) ([]redisconn.Reply, error) {
	run := func(locks []*lock, asker *lock) ([]redisconn.Reply, error) {
		return runForEach(ctx, voters, n, locks, func(l *lock) redisconn.Call { return l.extendCall(n, l.req.TTL, l == asker) })
	}
	replies, err := run(locks, locks[0])
	i := slices.IndexFunc(replies, func(r redisconn.Reply) bool { owned, _ := redisnode.Owned(r); return owned })
	if i < 0 {
		return replies, err
	}
	// The locks are renewed, and the next renewal repeats what fails from here on.
	asked := replies
	if i > 0 {
		asked, err = run(locks[i:i+1], locks[i])
	}
	if err == nil && b.guards[n.Index].Renewed(ctx, locks[i].req.Name, asked[0]) {
		_, _ = run(locks, nil)
	}
	return replies, nil
}

// Release removes the lock from all nodes. It succeeds when a majority of the nodes no
// longer has the lock, since others can acquire it then. If nodes are down, it may remain
// unknown whether the lock was still held before. In that case Release returns nil, too.
func (l *lock) Release(ctx context.Context) error {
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

	b := l.b
	free := func(had tally) bool { return had.yes+had.no >= b.quorum }
	switch had := count(ctx, l.releaseRound(), func(had tally) bool { return free(had) && b.decided(had) }); {
	case !free(had):
		return b.noQuorum("release", had)
	case l.lost, b.lost(had) && !l.waiter.refused: // a waiter had no lock to lose
		return driver.ErrNotHeld
	}
	return nil
}

// releaseRound returns the round that removes the latest try, and all earlier ones.
func (l *lock) releaseRound() *conn.Round[bool] {
	release := l.releaseRequest(l.try)
	return conn.NewRound(l.b.group, func(n *conn.Node, deadline time.Time, done func(bool, error)) {
		l.afterAcquire(n, func() { release(n, deadline, done) })
	})
}

// precheck asks whether a majority can still have the lock; see redisnode.Prechecks. Unless it returns an
// error, the release must follow.
func (l *lock) precheck(ctx context.Context) error {
	b := l.b
	if l.acquired.IsZero() || !b.prechecks.Admit(time.Since(l.acquired)) {
		return nil
	}
	ctx, cancel := redisnode.PrecheckContext(ctx)
	defer cancel()
	round := l.precheckRound()
	round.All = true // a node whose connection was closed counts as silent, but its answer may decide
	has := count(ctx, round, b.decided)
	l.lost = b.lost(has)
	// A minority that is down must not hold up the release.
	disconnected := slices.DeleteFunc(slices.Clone(has.failed), func(f conn.Failure) bool { return !redisconn.Disconnected(f.Err) })
	if len(disconnected) > b.spare {
		return b.noQuorum("release", has)
	}
	return nil
}

// precheckRound returns the round that asks whether the nodes have the lock.
func (l *lock) precheckRound() *conn.Round[bool] {
	return conn.NewRound(l.b.group, send(func(n *conn.Node) redisconn.Call { return l.extendCall(n, redisnode.PrecheckTTL, false) }, redisnode.Owned))
}
