package conformance

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"example.com/distlock"
)

func doAll() []Case {
	return []Case{
		{
			Name: "all/opposite-orders",
			Rule: "Calls of DoAll that name the same locks in opposite orders do not deadlock, and exclude each other: transfers between two accounts keep their sum.",
			run: func(e *env) {
				const rounds = 4
				owner, names := e.locker(), []string{e.name("a"), e.name("b")}
				blocked := []*distlock.Lock{e.take(owner, names[0]), e.take(owner, names[1])}
				var balances [2]atomic.Int64
				var calls []*allCall
				for from, l := range e.lockers(2) {
					to := 1 - from
					transfer := func(context.Context, []*distlock.Lock) error {
						x, y := balances[from].Load(), balances[to].Load()
						balances[from].Store(x - 1)
						time.Sleep(time.Millisecond) // give a second holder the time to appear
						balances[to].Store(y + 1)
						return nil
					}
					for range rounds {
						calls = append(calls, e.waitForAll(e.ctx, l, []string{names[from], names[to]}, transfer))
					}
				}
				for _, lk := range blocked { // calls that began with different names would now get one each
					e.unlock(lk)
				}
				for _, c := range calls {
					c.succeeds()
				}
				if x, y := balances[0].Load(), balances[1].Load(); x != 0 || y != 0 {
					e.overlap("", "the balances are %d and %d after %d transfers in each direction", x, y, rounds)
				}
			},
		},
		{
			Name: "all/or-none",
			Rule: "If the wait of DoAll for one lock ends, it does not call fn, and releases the locks that it has acquired.",
			run: func(e *env) {
				a, b, names := e.locker(), e.locker(), []string{e.name("a"), e.name("b"), e.name("c"), e.name("d")}
				lk := e.take(b, names[2])
				ctx, cancel := context.WithCancel(e.ctx)
				defer cancel()
				c := e.waitForAll(ctx, a, names, func(context.Context, []*distlock.Lock) error { return nil })
				cancel()
				err := c.result()
				if c.called.Load() {
					e.overlap(names[2], "DoAll called fn although another Client holds %q", names[2])
				}
				e.wantErr("DoAll", err, context.Canceled)
				for _, name := range []string{names[0], names[1], names[3]} {
					e.take(b, name)
				}
				e.unlock(lk)
				e.lock(b, names[2]) // the waiter may leave the queue in the background
			},
		},
		{
			Name: "all/a-token-each",
			Rule: "DoAll passes fn the lock of each name, in the order of the names, and each with the next token of its name. It releases them before it returns fn's error.",
			run: func(e *env) {
				a, b, names := e.locker(), e.locker(), []string{e.name("b"), e.name("a"), e.name("b")}
				var before, locks []*distlock.Lock
				for _, name := range names[:2] {
					lk := e.take(b, name)
					e.unlock(lk)
					before = append(before, lk)
				}
				failure := errors.New("fn has failed")
				err := distlock.DoAll(e.ctx, a, names, func(_ context.Context, held []*distlock.Lock) error {
					locks = held
					if len(locks) != len(names) || locks[0] != locks[2] {
						e.Fatalf("fn got %d locks, want 3, of which the first is also the last", len(locks))
					}
					for i, previous := range before {
						if locks[i].Name() != names[i] {
							e.Fatalf("lock %d is %q, want %q", i, locks[i].Name(), names[i])
						}
						e.acquired(locks[i])
						e.follows(locks[i], previous)
						e.refused(b, names[i])
					}
					return failure
				})
				e.wantErr("DoAll", err, failure)
				for _, lk := range locks[:2] {
					e.follows(e.take(b, lk.Name()), lk)
				}
			},
		},
		{
			Name:  "all/loss",
			Rule:  "If any lock of DoAll is lost, fn's context ends. DoAll then releases the others and returns ErrLost.",
			needs: all(expires),
			waits: true,
			run: func(e *env) {
				a, b, names := e.shortLocker(), e.locker(), []string{e.name("a"), e.name("b")}
				for _, name := range names {
					err := distlock.DoAll(e.ctx, a, names, func(ctx context.Context, _ []*distlock.Lock) error {
						e.expire(name)
						e.await(ctx.Done(), "fn's context to end after the loss of %q", name)
						e.wantErr("the cause of fn's context", context.Cause(ctx), distlock.ErrLost)
						return nil
					})
					e.wantErr("DoAll", err, distlock.ErrLost)
					for _, name := range names {
						e.unlock(e.lock(b, name))
					}
				}
			},
		},
		{
			Name:  "all/loss-while-waiting",
			Rule:  "If DoAll loses a lock while it waits for another, it starts again, and calls fn only when it holds them all.",
			needs: all(expires),
			waits: true,
			run: func(e *env) {
				a, b, first, second := e.open(e.renewTTL(), nil), e.locker(), e.name("a"), e.name("b")
				lk := e.take(b, second)
				proceed := make(chan struct{})
				ctx, cancel := context.WithCancel(e.ctx)
				defer cancel()
				var locks []*distlock.Lock
				c := e.waitForAll(ctx, a, []string{first, second}, func(_ context.Context, held []*distlock.Lock) error {
					locks = held
					close(proceed)
					<-ctx.Done()
					return nil
				})
				e.expire(first)
				e.eventually("DoAll starts again", func() bool { return e.eventsOf(a).waitsFor(second) > 1 || isClosed(c.done) })
				if isClosed(c.done) {
					e.Fatalf("DoAll returned (%v), but it must start again", c.err)
				}
				e.unlock(lk)
				e.await(proceed, "DoAll to call fn")
				e.eventually("EventLost", func() bool { return e.eventsOf(a).firstLoss(first) != 0 })
				for _, lk := range locks {
					err := lk.Err()
					// If the lock has expired in a stall, expire may have hit its successor. A rival proves nothing then.
					if e.eventsOf(a).firstLoss(lk.Name()) != distlock.ReasonExpired {
						err = e.stillHeld(lk, b)
					}
					if err != nil {
						e.unlessStalled().Fatalf("fn got a lock that is not held: %v", err)
					}
				}
				cancel()
				c.succeeds()
			},
		},
	}
}

// An allCall is a call of DoAll that runs in its own goroutine.
type allCall struct {
	e      *env
	called atomic.Bool // fn has begun
	done   chan struct{}
	err    error
}

// waitForAll calls DoAll in a new goroutine, and returns when it waits for one of the locks. Another Client
// must hold one of them, with the long TTL.
func (e *env) waitForAll(ctx context.Context, l distlock.Locker, names []string, fn func(context.Context, []*distlock.Lock) error) *allCall {
	e.Helper()
	events := e.eventsOf(l)
	before := events.waitsFor(names...)
	c := &allCall{e: e, done: make(chan struct{})}
	go func() {
		defer close(c.done)
		c.err = distlock.DoAll(ctx, l, names, func(ctx context.Context, locks []*distlock.Lock) error {
			c.called.Store(true)
			return fn(ctx, locks)
		})
	}()
	e.eventually("DoAll waits (EventWaiting)", func() bool {
		return events.waitsFor(names...) > before || c.called.Load() || isClosed(c.done)
	})
	if c.called.Load() {
		e.overlap("", "DoAll(%q) called fn although another Client holds one of the locks", names)
	}
	return c
}

// waitsFor returns how many calls of Lock have had to wait for one of the names.
func (c *eventCounter) waitsFor(names ...string) (n int) {
	for _, name := range names {
		n += c.count(name, distlock.EventWaiting)
	}
	return n
}

// result waits until DoAll has returned.
func (c *allCall) result() error {
	c.e.Helper()
	c.e.await(c.done, "DoAll to return")
	return c.err
}

// succeeds waits until DoAll has run fn. A release may fail with a network error: the Client repeats it.
func (c *allCall) succeeds() {
	c.e.Helper()
	if err := c.result(); !c.called.Load() || inContract(err) {
		c.e.unlessStalled().Fatalf("DoAll: %v; fn was called: %v", err, c.called.Load())
	}
}
