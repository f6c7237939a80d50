package distlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/attempt"
	"example.com/distlock/internal/lib/core/cleanup"
	"example.com/distlock/internal/lib/core/clock"
	"example.com/distlock/internal/lib/core/queue"
	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/core/throttle"
)

// An acquisition is one running call of Lock or TryLock, and belongs to its goroutine. It owns the
// retries, and the events and errors of the wait. After the check of the server, it gets the turn in the
// local queue, and makes attempts at the pace of package notify. A holder takes over the turn and the
// attempt that has succeeded.
type acquisition struct {
	c       *Client
	ctx     context.Context // the caller's
	name    string
	try     bool
	cfg     lockConfig
	ttl     time.Duration // requested from the server
	started time.Time

	wait    *task.Request          // ends when the call must give up
	waiter  *queue.Waiter[*holder] // nil unless the call waits for the turn
	queue   *queue.Queue[*holder]  // nil until the call has the turn
	witness *queue.Witness         // nil unless the latest reply has named another holder
	attempt *attempt.Attempt       // the latest one
	from    *holder                // has handed attempt off; nil if nobody has

	turnAt       time.Time // when the wait for the turn has ended; zero if there was none
	refusedAt    time.Time // of the first reply that has named another holder
	failingSince time.Time // the start or the last report of an outage; see reportOutage

	admitted     bool // the server has answered the call, so the throttle no longer applies
	attempts     int
	failures     int   // requests in a row without a verdict, including skipped retries
	waits        int   // number of EventWaiting that were sent
	heldErr      error // the last ErrHeld; nil if no reply has said that somebody else has the lock
	lastErr      error // the last other error since heldErr was set
	reportedHeld bool  // an EventWaiting without an error was sent, or is not wanted
	reportedErr  bool  // an EventWaiting with an error was sent
}

// errGaveUp stands for the end of the wait, until run describes it.
var errGaveUp = errors.New("distlock: gave up")

func (c *Client) acquire(ctx context.Context, op, name string, opts []LockOption) (*Lock, error) {
	a := acquisition{c: c, ctx: ctx, name: name, try: op == "trylock", started: time.Now()}
	c.tasks.Add()
	defer c.tasks.Done()
	lk, err := a.run(opts)
	if err != nil {
		err = &Error{Op: op, Backend: c.caps.Backend, Name: name, Err: err}
		c.emit(ctx, Event{Kind: EventFailed, Name: shortName(name), Waited: time.Since(a.started), Attempts: a.attempts, Waits: a.waits, Standby: a.cfg.standby, Err: err})
	}
	return lk, err
}

func (a *acquisition) run(opts []LockOption) (*Lock, error) {
	c := a.c
	if err := a.prepare(opts); err != nil {
		return nil, err
	}
	if lk, err := c.reenter(a.ctx, a.name, &a.cfg); lk != nil || err != nil {
		return lk, err
	}
	var deadline time.Time
	if a.try {
		deadline = a.started.Add(attempt.Timeout(a.ttl))
	} else if a.cfg.wait > 0 {
		deadline = a.started.Add(a.cfg.wait)
	}
	a.wait = c.tasks.Request(a.ctx, deadline)
	defer a.leave()
	lk, err := a.contend()
	if err == nil {
		a.attempt, a.queue = nil, nil // they belong to the holder now
		a.reportAcquired(lk)
		return lk, nil
	}
	a.tellQueue(err)
	switch {
	case c.tasks.Closing():
		return nil, ErrClosed // replaces the errors that Close has caused
	case a.willRetry(err):
		return nil, a.askForRetry(err)
	case !errors.Is(err, errGaveUp):
		return nil, classify(err)
	}
	lastErr := cmp.Or(a.lastErr, a.witness.Err()) // a wait in the server's queue may not notice an outage
	if a.heldErr != nil {
		if err := c.cleanups.Stuck(a.name, a.started); err != nil {
			a.heldErr, lastErr = nil, leftoverError(err) // the refusals prove nothing
		}
	}
	if a.ctx.Err() != nil {
		return nil, newWaitError(contextError(a.ctx), a.heldErr, lastErr)
	}
	return nil, newWaitError(a.wait.Err(), a.heldErr, lastErr)
}

// tellQueue lets the callers that wait for the turn learn from err, with which the call has failed.
func (a *acquisition) tellQueue(err error) {
	switch gaveUp := errors.Is(err, errGaveUp); {
	case a.queue == nil:
	case gaveUp && !a.turnAt.IsZero() && !a.waitedForRival():
		a.c.queues.Wasted(a.name, time.Since(a.started), canceled(a.ctx))
	case !gaveUp && a.try:
		a.queue.Tried(a.ttl, err)
	}
}

// waitedForRival reports whether the call has spent its turn behind another Client, so that more time would not have
// helped. What the previous caller has left at the server causes a refusal too, but is gone within two round trips.
func (a *acquisition) waitedForRival() bool {
	return a.witness != nil && time.Since(a.refusedAt) > 2*a.refusedAt.Sub(a.turnAt)
}

// leave gives up all that the call still has. It is deferred, since an observer may panic.
func (a *acquisition) leave() {
	a.wait.Cancel()
	if a.waiter != nil {
		a.awaitTurn() // returns at once
	}
	a.attempt.Abandon()
	if a.queue != nil {
		a.stopWitnessing()
		a.queue.Pass()
	}
}

// prepare checks the arguments.
func (a *acquisition) prepare(opts []LockOption) (err error) {
	if a.c.tasks.Closing() {
		return ErrClosed
	}
	if err := checkName("Name", a.name); err != nil {
		return err
	}
	if a.cfg, err = a.c.cfg.forCall(opts); err != nil {
		return err
	}
	a.reportedHeld = a.cfg.standby
	if a.cfg.delayed {
		a.heldErr = errEarlierHeld
	}
	if a.try && a.cfg.wait > 0 {
		return invalid("WithWait", "is not for TryLock, which makes one attempt: use Lock")
	}
	if a.cfg.maxAttempts > 0 {
		return invalid("WithMaxAttempts", "is only for Repeat: to limit the wait for a lock, use WithWait")
	}
	if a.cfg.shared() {
		if a.cfg.standby {
			return invalid("Shared or WithLimit", "is not for Once, Repeat and Lead, which need the lock alone")
		}
		if _, ok := a.c.d.(driver.Sharer); !ok {
			return fmt.Errorf("%w: a lock with several holders (Shared, WithLimit)", ErrUnsupported)
		}
	}
	if a.ttl, err = a.c.cfg.ttlFor(a.cfg, a.c.caps); err == nil && a.ctx.Err() != nil {
		return contextError(a.ctx)
	}
	return err
}

// contend waits for the turn. Then it asks until it has the lock, the wait ends, or retrying cannot help.
func (a *acquisition) contend() (*Lock, error) {
	if err := a.checkServer(); err != nil {
		return nil, err
	}
	if err := a.enterQueue(); err != nil {
		return nil, err
	}
	pace := a.c.subscriptions.Waiter(a.name)
	defer pace.Leave()
	if a.pollsRarely() {
		pace.SlowDown(a.ttl)
	}
	var grace loginGrace
	var leftovers []*cleanup.Cleanup
	if a.try {
		leftovers = a.c.cleanups.Leftovers(a.name)
	}
	for losses := 0; a.wait.Err() == nil; {
		pace.Asking()
		lk, err := a.ask()
		a.countFailures(err)
		switch {
		case len(leftovers) > 0 && errors.Is(err, ErrHeld):
			if err := a.awaitRemoval(leftovers); err != nil {
				return nil, a.failed(err)
			}
			leftovers = nil
		case err == nil, a.willRetry(err), grace.final(&a.c.check, a.ttl, err), errors.Is(err, errGaveUp), a.try && errors.Is(err, ErrHeld):
			return lk, err
		case errors.Is(err, attempt.ErrQueued):
			a.waitsForHolder(ErrHeld, &queue.Witness{Failure: a.attempt.Lease().Failure})
		case errors.Is(err, ErrHeld):
			a.waitsForHolder(err, new(queue.Witness))
			pace.AfterRefusal(a.wait, err)
		case errors.Is(err, ErrNotHeld): // the session or the place in the server's queue was lost
			a.stopWitnessing()
			a.lastErr = err
			if losses > 0 {
				pace.Pause(a.wait, a.c.tasks.Backoff(losses))
			}
			losses++
		case a.try:
			return nil, a.failed(err)
		default:
			a.waitsForServer(err)
			a.reportOutage(err)
			pace.AfterFailure(a.wait)
			a.awaitBreaker()
		}
	}
	return nil, errGaveUp
}

// awaitRemoval waits until the server no longer has what earlier calls of this Client have left. Before that, its
// refusal does not prove that somebody else has the lock.
func (a *acquisition) awaitRemoval(leftovers []*cleanup.Cleanup) error {
	for _, u := range leftovers {
		if err := u.Await(a.wait); err != nil {
			return leftoverError(err)
		}
	}
	return nil
}

func leftoverError(err error) error {
	return fmt.Errorf("an earlier call of this Client may still have the lock: %w", err)
}

// checkServer has the driver check its server, once per Client.
func (a *acquisition) checkServer() error {
	for !a.c.check.passed.Load() {
		err := a.c.check.run(a.wait, a.started)
		switch a.countFailures(err); {
		case err == nil:
		case task.IsPermanent(err) || a.try:
			return a.failed(err)
		default:
			a.waitsForServer(err)
			a.reportOutage(err)
			task.Sleep(a.wait, a.c.tasks.Backoff(a.failures-1))
			if a.awaitBreaker(); a.wait.Err() != nil {
				return errGaveUp
			}
		}
	}
	return nil
}

// enterQueue waits for the turn in the local queue. After a hand-off, the call also has an attempt.
func (a *acquisition) enterQueue() (err error) {
	if a.try {
		if h := a.c.queues.Holder(a.name, func(*holder) bool { return true }); h != nil && h.isLost() {
			// A lost lock is no reason to refuse. Its cleanUp passes the turn on, and Soon keeps the order.
			cleaned := make(chan struct{})
			a.c.clock.Soon(func() { close(cleaned) })
			select {
			case <-cleaned:
			case <-a.wait.Done():
				return errGaveUp
			}
		}
		if a.queue, err = a.c.queues.TryEnter(a.wait, a.name, a.cfg.limit, a.ttl); err != nil && !errors.Is(err, ErrHeld) {
			return a.failed(err)
		}
		return err
	}
	a.queue, a.waiter = a.c.queues.Enter(a.name, queue.Caller{
		Limit: a.cfg.limit, Terms: a.terms(), Arrived: a.started, Deadline: a.deadline(), Cancelable: a.ctx.Done() != nil,
	})
	if a.waiter != nil {
		a.reportWaiting(&a.reportedHeld, nil)
		a.awaitTurn()
	}
	if a.queue == nil {
		return errGaveUp
	}
	return nil
}

// deadline returns the time at which the call gives up, or zero.
func (a *acquisition) deadline() time.Time {
	ours, _ := a.wait.Deadline()
	callers, _ := a.ctx.Deadline()
	return clock.Earlier(ours, callers)
}

func (a *acquisition) awaitTurn() {
	turn := a.waiter.Wait(a.wait)
	a.waiter, a.queue, a.turnAt = nil, turn.Queue, time.Now()
	a.heldErr, a.lastErr = cmp.Or(turn.Held, a.heldErr), turn.Failure
	if turn.From != nil {
		a.from, a.attempt, a.admitted = turn.From, turn.From.attempt, true
	}
}

// terms returns the terms on which the call takes part in hand-offs. A fixed lease must have its full
// length. The server must know each holder of Once and Lead, since it checks who writes a mark, and
// shows who leads. It must also count each holder of a shared lock.
func (a *acquisition) terms() queue.Terms {
	if a.cfg.fixed > 0 || a.cfg.standby || a.cfg.shared() {
		return queue.Terms{}
	}
	return queue.Terms{TTL: a.ttl, Metadata: a.cfg.metadata}
}

// ask asks for the lock once, and accepts it if it is granted.
func (a *acquisition) ask() (lk *Lock, err error) {
	if a.admitted {
		err = a.request()
	} else {
		err = a.throttledRequest()
	}
	if err != nil {
		return nil, err
	}
	if lk, err = a.accept(); err != nil {
		a.attempt.Abandon()
	}
	return lk, err
}

// request makes the next step of the attempt, or of a new one if the last is over.
func (a *acquisition) request() (err error) {
	if a.attempt.Over() {
		a.from = nil
		request := driver.Request{Name: a.name, TTL: a.ttl, Metadata: a.cfg.metadata, Waits: !a.try}
		if a.attempt, err = a.c.attempts.New(a.wait, request, a.cfg.limit, a.cfg.fixed); err != nil {
			return err
		}
		if a.pollsRarely() {
			a.attempt.AvoidQueue()
		}
	}
	asked, err := a.attempt.Ask(a.wait)
	if asked {
		a.attempts++
	}
	return err
}

// accept makes a holder for the lock that the server has granted, or that a holder has handed off.
func (a *acquisition) accept() (*Lock, error) {
	c := a.c
	token, err := tokenOf(a.attempt.Number(), c.caps.Fencing)
	if err != nil {
		return nil, err
	}
	if err := a.attempt.Lease().Refresh(a.wait); err != nil {
		a.lastErr = err
	}
	if a.wait.Err() != nil {
		return nil, errGaveUp
	}
	h := &holder{c: c, ctx: a.wait.Values(), attempt: a.attempt, queue: a.queue, token: token, since: time.Now(), contended: a.heldErr != nil}
	if a.from != nil {
		h.follow(a.from)
	} else if a.terms() != (queue.Terms{}) {
		h.handOffTime = c.cfg.handOff
	}
	if !a.turnAt.IsZero() {
		h.waited = max(h.since.Sub(a.started), 1)
	}
	a.stopWitnessing()
	return h.begin(&a.cfg)
}

// reportAcquired sends the EventAcquired. If an observer panics, the caller never gets lk, so it is released.
func (a *acquisition) reportAcquired(lk *Lock) {
	reported, h := false, lk.h
	defer func() {
		if !reported {
			_ = lk.Unlock() // a release that fails goes on in the background
		}
	}()
	a.c.emit(h.ctx, Event{Kind: EventAcquired, Name: a.name, Token: h.token, At: h.since, Waited: h.since.Sub(a.started), Attempts: a.attempts, Waits: a.waits, Standby: a.cfg.standby})
	reported = true
}

// waitsForHolder records that somebody else has the lock. held matches ErrHeld.
func (a *acquisition) waitsForHolder(held error, w *queue.Witness) {
	a.heldErr, a.lastErr, a.refusedAt = held, nil, cmp.Or(a.refusedAt, time.Now())
	a.queue.Refused(w, metadataOf(held))
	a.stopWitnessing()
	a.witness, a.failingSince = w, time.Time{}
	a.reportWaiting(&a.reportedHeld, nil)
}

func (a *acquisition) stopWitnessing() {
	a.queue.Forget(a.witness)
	a.witness = nil
}

// waitsForServer records err as the reason for the wait. An error that was caused by the end of the
// wait does not replace an earlier reason.
func (a *acquisition) waitsForServer(err error) {
	if a.wait.Err() != nil && (a.heldErr != nil || a.lastErr != nil) {
		return
	}
	if a.lastErr = err; a.hungUp(err) {
		return
	}
	if a.queue != nil {
		a.stopWitnessing()
		a.queue.Failed(err)
	}
	a.reportWaiting(&a.reportedErr, err)
}

// hungUp reports whether err says only that the call was canceled. An outage must not go unreported because all
// callers hang up, so a second without any reply counts against the server, or against the name's shard.
func (a *acquisition) hungUp(err error) bool {
	return (canceled(a.ctx) || a.c.tasks.Closing()) &&
		!errors.Is(err, throttle.ErrBusy) && max(a.c.check.pending(), a.c.throttleFor(a.wait, a.name).Silence()) < time.Second
}

// reportWaiting sends an EventWaiting, the first time.
func (a *acquisition) reportWaiting(reported *bool, err error) {
	if !*reported {
		*reported = true
		a.waits++
		a.c.emit(a.ctx, Event{Kind: EventWaiting, Name: a.name, Waits: a.waits, Standby: a.cfg.standby, Err: err})
	}
}

// failed returns the error of a call that does not retry after err. If the wait has ended, err is
// only its reason.
func (a *acquisition) failed(err error) error {
	if a.wait.Err() != nil && !task.IsPermanent(err) {
		a.lastErr = err
		return errGaveUp
	}
	return err
}
