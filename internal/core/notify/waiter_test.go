package notify_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/test/coretest"
	"example.com/distlock/internal/test/expect"
)

// notifiedPause is the pause between polls of a waiter that is notified of releases.
const notifiedPause = time.Second

func TestPollingRateIsLimited(t *testing.T) {
	coretest.Where(t, func(o kind) bool { return o.Polling }, func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		before := e.Store.Requests(memserver.Acquire)
		waits := e.LockInBackground(bg, e.Locker("b"), "n")
		time.Sleep(10 * time.Second)
		polls := e.Store.Requests(memserver.Acquire) - before
		if limit := 20 * 10; e.Kind.Quiet && polls > limit || !e.Kind.Quiet && polls > 20 {
			e.Errorf("%d polls in 10 s", polls)
		}
		e.Unlock(lk)
		e.Is((<-waits).Err, nil)
	})
}

func TestReleaseDuringSubscribeIsNotMissed(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["poll"], func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		f := e.Inject(memserver.Fault{Op: memserver.Subscribe, Locker: "b", Kind: memserver.HangRequest})
		waits := e.LockInBackground(bg, e.Locker("b"), "n")
		<-f.Reached()
		e.Unlock(lk)
		f.Resume()
		start := time.Now()
		e.Is((<-waits).Err, nil)
		e.Took(start, 0, soon)
	})
}

// The subscription of the first waiter still exists when the second one starts.
func TestSubscribedWaiterPollsOnce(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["poll"], func(e *env) {
		holder, l := e.Locker("a"), e.Locker("b")
		lk := e.Lock(holder, "n")
		waits := e.LockInBackground(bg, l, "n")
		e.Unlock(lk)
		e.Unlock((<-waits).Lock)

		lk = e.Lock(holder, "n")
		before := e.Store.Requests(memserver.Acquire)
		waits = e.LockInBackground(bg, l, "n")
		time.Sleep(notifiedPause - 1)
		if polls := e.Store.Requests(memserver.Acquire) - before; polls != 1 {
			e.Errorf("%d polls, want 1", polls)
		}
		start := time.Now()
		e.Unlock(lk)
		r := <-waits
		e.Is(r.Err, nil)
		e.Took(start, 0, 0)
		e.Unlock(r.Lock)

		// The lock is released before the waiter receives the reply that it is held.
		lk = e.Lock(holder, "n")
		e.Inject(memserver.Fault{Op: memserver.Acquire, Locker: "b", Kind: memserver.SlowReply, Delay: soon})
		start = time.Now()
		waits = e.LockInBackground(bg, l, "n")
		e.Unlock(lk)
		e.Is((<-waits).Err, nil)
		e.Took(start, soon, soon)
	})
}

// Calls of Lock that find the lock free do not prolong the subscription.
func TestFreeLocksKeepNoSubscription(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["poll"], func(e *env) {
		holder, l := e.Locker("a"), e.Locker("b")
		contend := func() {
			lk := e.Lock(holder, "n")
			waits := e.LockInBackground(bg, l, "n")
			e.Unlock(lk)
			e.Unlock((<-waits).Lock)
		}
		contend()
		for range 7 {
			time.Sleep(time.Second)
			e.Unlock(e.Lock(l, "n"))
		}
		contend()
		if n := e.Store.Requests(memserver.Subscribe); n != 2 {
			e.Errorf("%d subscriptions, want 2: the first one ended after 5 s", n)
		}
	})
}

// Subscribe returns when the waiter already has the lock.
func TestLateSubscriptionIsEnded(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["poll"], func(e *env) {
		holder, l := e.Locker("a"), e.Locker("b")
		for range 2 {
			e.Inject(memserver.Fault{Op: memserver.Subscribe, Kind: memserver.SlowReply, Delay: 2 * time.Second})
			lk := e.Lock(holder, "n")
			waits := e.LockInBackground(bg, l, "n")
			e.Unlock(lk)
			e.Unlock((<-waits).Lock)
			time.Sleep(8 * time.Second)
		}
		if n := e.Store.Requests(memserver.Subscribe); n != 2 {
			e.Errorf("%d subscriptions, want 2", n)
		}
	})
}

func TestWaitersPollWhileSubscriptionHangs(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["poll"], func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		e.Inject(memserver.Fault{Op: memserver.Subscribe, Times: -1, Kind: memserver.HangRequest})
		waits := e.LockInBackground(bg, e.Locker("b"), "n")
		time.Sleep(notifiedPause)
		start := time.Now()
		e.Unlock(lk)
		e.Is((<-waits).Err, nil)
		e.Took(start, 0, notifiedPause/4)
	})
}

func TestRefusedSubscriptionWarnsOnceAndWaitersPoll(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["poll"], func(e *env) {
		refusal := errors.New("NOPERM")
		e.Inject(memserver.Fault{Op: memserver.Subscribe, Times: -1, Kind: memserver.FailBefore, Err: &driver.PermanentError{Err: refusal}})
		var seen coretest.Events
		holder, l := e.Locker("a"), e.Locker("b", distlock.WithObserver(seen.Observe))
		for range 5 {
			lk := e.Lock(holder, "n")
			waits := e.LockInBackground(bg, l, "n")
			time.Sleep(2 * notifiedPause)
			start := time.Now()
			e.Unlock(lk)
			r := <-waits
			e.Is(r.Err, nil)
			e.Took(start, 0, notifiedPause/4)
			e.Unlock(r.Lock)
		}
		warnings := seen.Of(distlock.EventWarning)
		if len(warnings) != 1 {
			e.Fatalf("%d warnings, want 1", len(warnings))
		}
		e.Is(warnings[0].Err, refusal)
	})
}

// Failed polls must not make waiters poll more often: that would make a slow server even
// slower.
func TestWaitersPollFailingServerLessOften(t *testing.T) {
	coretest.Bubble(t, coretest.Kinds["poll"], func(e *env) {
		lk := e.Lock(e.Locker("a"), "n")
		waits := e.LockInBackground(bg, e.Locker("b"), "n")
		time.Sleep(notifiedPause / 2)
		f := e.Inject(memserver.Fault{Op: memserver.Acquire, Locker: "b", Times: -1, Kind: memserver.FailBefore})
		time.Sleep(20 * notifiedPause)
		if f.Hits() > 20 {
			e.Errorf("%d polls in %v", f.Hits(), 20*notifiedPause)
		}
		// After a notification the waiter retries quickly, but only a few times.
		before := f.Hits()
		e.Unlock(lk)
		time.Sleep(20 * notifiedPause)
		if n := f.Hits() - before; n < 5 || n > 30 {
			e.Errorf("%d polls in %v after a release", n, 20*notifiedPause)
		}
		f.Remove()
		start := time.Now()
		e.Is((<-waits).Err, nil)
		e.Took(start, 0, notifiedPause*5/4)
	})
}

// The server first refuses the lock, then the lock is released, and then the subscription
// begins. The refusal arrives last. The waiter must poll again at once, because it gets no
// notification.
func TestReleaseBeforeLateReplyIsNotMissed(t *testing.T) {
	coretest.Where(t, func(k kind) bool { return k.Polling && !k.Quiet && !k.Sessions }, func(e *env) {
		lk := e.Lock(e.Locker("holder"), "n")
		l := e.Locker("a")
		e.Inject(memserver.Fault{Op: memserver.Subscribe, Kind: memserver.SlowRequest, Delay: 280 * time.Millisecond})
		e.Inject(memserver.Fault{Op: memserver.Acquire, Locker: "a", Skip: 1, Kind: memserver.SlowReply, Delay: 50 * time.Millisecond})
		waits := e.LockInBackground(bg, l, "n")
		time.Sleep(265 * time.Millisecond) // the second attempt was sent at 250 ms
		e.Unlock(lk)
		released := time.Now()
		r := <-waits
		e.Is(r.Err, nil)
		e.Took(released, 0, 300*time.Millisecond)
	})
}

// If Subscribe hangs, a later waiter must subscribe again.
func TestHungSubscriptionIsReplaced(t *testing.T) {
	coretest.Where(t, func(k kind) bool { return k.Polling && !k.Quiet }, func(e *env) {
		l := e.Locker("a")
		e.Lock(e.Locker("holder"), "n")
		e.Inject(memserver.Fault{Op: memserver.Subscribe, Kind: memserver.HangRequest})
		for range 2 {
			ctx, cancel := context.WithTimeout(bg, time.Minute)
			_, err := l.Lock(ctx, "n")
			e.Is(err, distlock.ErrHeld)
			cancel()
		}
		if n := e.Store.Requests(memserver.Subscribe); n < 2 {
			e.Errorf("%d subscriptions and %d polls in two minutes, want at least 2 subscriptions", n, e.Store.Requests(memserver.Acquire))
		}
	})
}

// pollingDriver turns the Queuers of the in-memory server into Pollers. The test sends the
// notifications.
type pollingDriver struct {
	driver.Driver
	notify chan struct{}
	grants chan uint64
}

func (d pollingDriver) Subscribe(context.Context, string) (<-chan struct{}, func(), error) {
	return d.notify, func() {}, nil
}

func (pollingDriver) Quarantine() quarantine.Policy { return quarantine.Policy{Length: ttl} }
func (pollingDriver) OnHolding(func() bool)         {}

func (d pollingDriver) NewLock(r driver.Request) driver.Lock {
	return poller{d.Driver.NewLock(r), d.grants}
}

type poller struct {
	driver.Lock
	grants chan uint64
}

func (p poller) Poll(ctx context.Context) (uint64, error) {
	number, granted, err := p.Lock.(driver.Queuer).Enqueue(ctx)
	if err == nil && !granted {
		err = &driver.HeldError{}
	}
	return number, err
}

func (p poller) Granted() (uint64, bool) {
	select {
	case number := <-p.grants:
		return number, true
	default:
		return 0, false
	}
}

// The lease of a lock that a notification has granted counts from the last poll. If that would
// make it too short, the waiter polls again.
func TestGrantByNotification(t *testing.T) {
	for _, test := range []struct {
		name  string
		opt   distlock.LockOption
		delay time.Duration // of the notification
		polls int
		lease time.Duration
	}{
		{"prompt", distlock.WithTTL(ttl), soon, 0, ttl - margin - soon},
		{"late", distlock.WithTTL(ttl), ttl / 5, 1, ttl - margin},
		{"late for the quarantine", distlock.WithTTL(time.Hour), ttl / 5, 1, ttl - margin},
		{"fixed lease", distlock.WithFixedLease(ttl), soon, 1, ttl - margin},
	} {
		t.Run(test.name, func(t *testing.T) {
			coretest.Bubble(t, kind{}, func(e *env) {
				d := pollingDriver{e.Driver("b"), make(chan struct{}, 1), make(chan uint64, 1)}
				l, err := distlock.New(d)
				e.Is(err, nil)
				defer l.Close()
				holder := e.Lock(e.Locker("a"), "x")
				waiter := e.LockInBackground(bg, l, "x", test.opt)
				e.Unlock(holder)
				synctest.Sleep(test.delay)
				before := e.Store.Requests(memserver.Enqueue)
				d.grants <- e.Store.Inspect("x").Number
				d.notify <- struct{}{}
				lk := (<-waiter).Lock
				if polls := e.Store.Requests(memserver.Enqueue) - before; polls != test.polls {
					e.Errorf("%d polls after the notification, want %d", polls, test.polls)
				}
				if lease := time.Until(lk.ValidUntil()); lease != test.lease {
					e.Errorf("the lock is valid for %v, want %v", lease, test.lease)
				}
			})
		})
	}
}

// unnotifiedDriver has Pollers, but neither notifications nor a promised order.
type unnotifiedDriver struct {
	driver.Driver
	attempts *atomic.Int32
}

func (d unnotifiedDriver) Capabilities() driver.Capabilities {
	c := d.Driver.Capabilities()
	c.Push, c.FIFO = false, false
	return c
}

func (d unnotifiedDriver) NewLock(r driver.Request) driver.Lock {
	d.attempts.Add(1)
	return poller{Lock: d.Driver.NewLock(r)}
}

// Outside the queue, each request is an attempt of its own.
func TestStandbyPollsRarelyAndOutsideTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, attempts := memserver.NewStore(), new(atomic.Int32)
		open := func() *distlock.Client {
			d := memserver.NewDriver(store, nil)
			c, err := distlock.New(unnotifiedDriver{d, attempts})
			expect.NoError(t, err)
			t.Cleanup(func() { c.Close() })
			return c
		}
		leader, err := open().Lock(t.Context(), "x")
		expect.NoError(t, err)
		began := time.Now()
		time.AfterFunc(100*time.Second, func() { _ = leader.Unlock() })
		expect.NoError(t, distlock.Lead(t.Context(), open(), "x", func(context.Context, *distlock.Lock) error { return nil }))
		if n, took := attempts.Load(), time.Since(began); n < 100 || n > 130 || took > 101*time.Second {
			t.Errorf("%d attempts in %v, want about one a second", n, took)
		}
	})
}
