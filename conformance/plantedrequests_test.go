package conformance_test

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
)

// plantedInRequests breaks the duties that package driver states for single methods.
var plantedInRequests = []plantedFault{
	{"a repeated Acquire sends no request", restoresTTL, tamper(queueing, "Acquire", onlyFirst)},
	{"a repeated Acquire of a sharer sends no request", restoresTTL, tamper(queueing, "Acquire", func(c *call) error {
		if c.lock.shared {
			return onlyFirst(c)
		}
		return c.send()
	})},
	{"a repeated Enqueue of a holder sends no request", restoresTTL, tamper(queueing, "Enqueue", skipIf(func(c *call) bool { return c.lock.granted }))},
	{"a repeated Enqueue of a waiter sends no request", restoresTTL, tamper(queueing, "Enqueue", skipIf(func(c *call) bool { return c.repeated && !c.lock.granted }))},
	{"a repeated Poll of a holder sends no request", restoresTTL, tamper(polled, "Poll", skipIf(func(c *call) bool { return c.lock.granted }))},
	{"Granted reports a grant from before the latest Poll", restoresTTL, tamper(polled, "Granted", func(c *call) error {
		c.lock.granted = c.lock.d.h.store.Inspect(c.lock.r.Name).Owner == c.lock.r.Owner
		return nil
	})},
	{"Renew sends no request", restoresTTL, tamper(queueing, "Renew", skip)},
	{"Renew of a waiter sends no request", restoresTTL, tamper(queueing, "Renew", skipIf(func(c *call) bool { return !c.lock.granted }))},
	{"RenewAll renews only the first lock", restoresTTL, tamper(queueing, "RenewAll", func(c *call) error {
		c.locks = c.locks[:1]
		return c.send()
	})},
	{"Enqueue leaves a free lock to Wait", restoresTTL, tamper(queueing, "Enqueue", after(func(c *call) { c.lock.granted = false }))},
	{"the TTL is rounded down to more than the quantum", "ttl/lasts", broken(func(f *faults) {
		f.request = func(r *driver.Request) { r.TTL = r.TTL.Truncate(time.Second) }
	})},
	{"false claim of LockTTL", "ttl/per-lock", broken(func(f *faults) {
		var first time.Duration
		f.request = func(r *driver.Request) { first = cmp.Or(first, r.TTL); r.TTL = first }
	})},
	{"a session claims a longer TTL than it has", "loss/err-before-next-holder", expiry(func(x *driver.Expiry) { x.TTL *= 2 })},
	{"places do not expire", "driver/abandoned-place-expires", tamper(queueing, "NewLock", func(c *call) error {
		c.lock.r.TTL = time.Hour
		return c.send()
	})},
	{"Wait does not notice that its place is gone", "driver/abandoned-place-expires", tamper(queueing, "Wait", replace(driver.ErrNotHeld, errFailed))},
	{"Renew acquires a free lock", "driver/renew-after-release", broken(renewAcquires)},
	{"Renew acquires a free lock", "loss/not-revived-by-renewal", broken(renewAcquires)},
	{"Release does not report a loss", "driver/release-after-expiry", tamper(queueing, "Release", replace(driver.ErrNotHeld, nil))},
	{"RenewAll takes only 50 locks", "driver/many-locks", tamper(queueing, "RenewAll", func(c *call) error {
		if len(c.locks) > 50 {
			return errFailed
		}
		return c.send()
	})},
	{"each lock has a goroutine", "driver/many-locks", tamper(queueing, "Acquire", after(func(*call) { go time.Sleep(time.Minute) }))},

	{"a failed Acquire means a held lock", "driver/unknown-outcome", tamper(queueing, "Acquire", timesOutAs(&driver.HeldError{}))},
	{"a failed Acquire means an ended session", "driver/unknown-outcome", tamper(queueing, "Acquire", timesOutAs(driver.ErrNotHeld))},
	{"a failed Release means a lost lock", "driver/release-without-a-reply", tamper(queueing, "Release", timesOutAs(driver.ErrNotHeld))},
	{"a failed Wait means a lost place", "driver/release-leaves-the-queue", tamper(queueing, "Wait", replace(context.DeadlineExceeded, driver.ErrNotHeld))},
	{"a failed Renew means a lost lock", noAnswer, tamper(queueing, "Renew", timesOutAs(driver.ErrNotHeld))},
	{"a failed RenewAll means lost locks", noAnswer, tamper(queueing, "RenewAll", timesOutAs(driver.ErrNotHeld))},
	{"a failed Renew means an ended session", noAnswer, tamper(sessions, "Renew", timesOutAs(driver.ErrNotHeld))},
	{"a failed Mark means a lost lock", noAnswer, tamper(queueing, "Mark", timesOutAs(driver.ErrNotHeld))},
	{"a failed Marked means no mark", noAnswer, tamper(queueing, "Marked", timesOutAs(nil))},
	{"a failed Inspect means a free lock", noAnswer, tamper(queueing, "Inspect", timesOutAs(nil))},
	{"a failed Holders means a free lock", noAnswer, tamper(queueing, "Holders", timesOutAs(nil))},
	{"a failed End counts as successful", "driver/nothing-extends-an-ended-session", tamper(sessions, "End", replace(context.Canceled, nil))},

	{"Acquire waits for a held lock", "exclusion/one-holder", tamper(queueing, "Acquire", func(c *call) error {
		err := c.send()
		if errors.Is(err, driver.ErrHeld) {
			<-c.ctx.Done()
			return context.Cause(c.ctx)
		}
		return err
	})},
	{"a refusal is ErrNotHeld", "driver/refusal-leaves-nothing", tamper(queueing, "Acquire", replace(driver.ErrHeld, driver.ErrNotHeld))},
	{"a refusal names the rival", "driver/refusal-describes-the-holder", tamper(queueing, "Acquire", replace(driver.ErrHeld, &driver.HeldError{Metadata: "rival"}))},
	{"Remaining has the wrong unit", "driver/refusal-describes-the-holder", tamper(queueing, "Acquire", replace(driver.ErrHeld, &driver.HeldError{Remaining: 30000 * time.Second}))},
	{"a free lock is refused", "waiting/free-name", tamper(queueing, "Acquire", func(*call) error { return &driver.HeldError{} })},
	{"numbers are too large", "driver/repeated-acquire", tamper(queueing, "Acquire", after(func(c *call) { c.lock.number |= 1 << 58 }))},
	{"numbers without Fencing", "driver/repeated-acquire", claim(polling, func(c *driver.Capabilities) { c.Fencing = false })},
	{"Inspect without Fencing", "capabilities/consistent", claim(polling, func(c *driver.Capabilities) { c.Inspect, c.Fencing = true, false })},
	{"Check sends no request", "errors/unavailable", brokenDriver(polling, func(d driver.Driver) driver.Driver { return checksNothing{d} })},
	{"a second Check fails", "driver/repeated-check", tamper(queueing, "Check", func(c *call) error {
		if c.repeated {
			return errFailed
		}
		return c.send()
	})},
	{"NewLock sends a request", "errors/try-out-of-reach", tamper(queueing, "NewLock", after(func(c *call) { _ = c.lock.d.Check(context.Background()) }))},
	{"Enqueue is not Prompt", "waiting/unreachable", tamper(prompt, "Enqueue", ignoreContext)},
	{"Poll is not Prompt", "waiting/unreachable", tamper(promptPolled, "Poll", ignoreContext)},
	{"Wait is not Prompt", "waiting/cancel", tamper(prompt, "Wait", ignoreContext)},
	{"Release is not Prompt", "errors/unlock-out-of-reach", tamper(prompt, "Release", ignoreContext)},

	{"stop ends all subscriptions of a name", "driver/release-is-announced", brokenDriver(kinds["notifying"], func(d driver.Driver) driver.Driver {
		return &stopsAll{Notifier: d.(driver.Notifier)}
	})},
	{"marks end too early", "once/forgets", broken(func(f *faults) {
		f.mark = func(ctx context.Context, l *faultyLock, keep time.Duration) error {
			return l.Lock.(driver.Marker).Mark(ctx, keep/2)
		}
	})},
	{"only the Client that has set a mark sees it", "driver/mark-checks-the-owner", broken(func(f *faults) {
		var own sync.Map
		f.mark = func(ctx context.Context, l *faultyLock, keep time.Duration) error {
			err := l.Lock.(driver.Marker).Mark(ctx, keep)
			if err == nil {
				own.Store(l.r.Name, true)
			}
			return err
		}
		f.marked = func(_ context.Context, l *faultyLock) (bool, error) {
			_, done := own.Load(l.r.Name)
			return done, nil
		}
	})},
	{"Marked reads a mark from before the grant", "once/one-run", broken(func(f *faults) {
		var first sync.Map // what the Client has read before it asked
		f.acquire = func(ctx context.Context, l *faultyLock) (uint64, error) {
			done, _ := l.Lock.(driver.Marker).Marked(ctx)
			first.LoadOrStore(l.r.Name, done)
			time.Sleep(50 * time.Millisecond)
			return l.Lock.Acquire(ctx)
		}
		f.marked = func(_ context.Context, l *faultyLock) (bool, error) {
			done, _ := first.Load(l.r.Name)
			return done.(bool), nil
		}
	})},
	{"Inspect answers from an earlier reply", "inspect/holder", tamper(queueing, "Inspect", onlyFirst)},
	{"Inspect shows expired locks", "driver/expired-data-is-not-shown", tamper(queueing, "Inspect", after(func(c *call) { c.info.Number = 1 }))},
	{"Holders begins with the newest", "sharing/inspect", tamper(queueing, "Holders", after(func(c *call) { slices.Reverse(c.holders) }))},
	{"Marks shows expired marks", "driver/expired-data-is-not-shown", tamper(queueing, "Marks", after(func(c *call) { c.marks = []driver.Mark{{Name: c.prefix}} }))},
	{"Marks has a name twice", "list/marks", tamper(queueing, "Marks", after(func(c *call) { c.marks = slices.Repeat(c.marks, 2) }))},
	{"Marks leaves out a name", "list/prefix", tamper(queueing, "Marks", after(func(c *call) { c.marks = c.marks[:min(len(c.marks), 10)] }))},
	{"Forget removes nothing", "list/forget", tamper(queueing, "Forget", skip)},
	{"Renew of an ended session succeeds", "loss/dropped-by-backend", brokenDriver(sessions, func(d driver.Driver) driver.Driver {
		return immortalSessions{d.(driver.SessionDriver)}
	})},
	{"a session does not report the loss of one lock", "inspect/force-unlock", tamper(sessions, "NewLock", func(c *call) error {
		c.lock.r.Lost = nil
		return c.send()
	})},
}

const (
	restoresTTL = "driver/each-request-restores-the-ttl"
	noAnswer    = "driver/failure-is-no-answer"
)

var errFailed = errors.New("the request has failed")

// A hook replaces a method of a driver. To run the correct method, it calls send.
type hook func(*call) error

func skip(*call) error { return nil }

func skipIf(cond func(*call) bool) hook {
	return func(c *call) error {
		if cond(c) {
			return nil
		}
		return c.send()
	}
}

var onlyFirst = skipIf(func(c *call) bool { return c.repeated })

// after changes the results of a call that has succeeded.
func after(change func(*call)) hook {
	return func(c *call) error {
		err := c.send()
		if err == nil {
			change(c)
		}
		return err
	}
}

// replace returns wrong instead of the errors that match right.
func replace(right, wrong error) hook {
	return func(c *call) error {
		if err := c.send(); !errors.Is(err, right) {
			return err
		}
		return wrong
	}
}

// timesOutAs lets the calls with a short timeout reach it, and then return wrong.
func timesOutAs(wrong error) hook {
	return func(c *call) error {
		if end, ok := c.ctx.Deadline(); !ok || time.Until(end) > time.Second {
			return c.send()
		}
		<-c.ctx.Done()
		return wrong
	}
}

func ignoreContext(c *call) error {
	c.ctx = context.WithoutCancel(c.ctx)
	return c.send()
}

// checksNothing is no Inspector, so Ping depends on its Check.
type checksNothing struct{ driver.Driver }

func (checksNothing) Check(context.Context) error { return nil }

// renewAcquires sets the lock again if it is free, as SET does without a check.
func renewAcquires(f *faults) {
	f.renew = func(ctx context.Context, l *faultyLock) error {
		err := l.Lock.Renew(ctx)
		if errors.Is(err, driver.ErrNotHeld) {
			_, err = f.Driver.NewLock(l.r).Acquire(ctx)
		}
		return err
	}
}

// immortalSessions reports neither the end of a session nor the loss of its locks.
type immortalSessions struct{ driver.SessionDriver }

func (d immortalSessions) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	s, x, err := d.SessionDriver.OpenSession(ctx, ttl)
	return immortalSession{s, ttl}, x, err
}

func (d immortalSessions) NewLock(r driver.Request) driver.Lock {
	r.Session, r.Lost = r.Session.(immortalSession).Session, nil
	return d.SessionDriver.NewLock(r)
}

type immortalSession struct {
	driver.Session
	ttl time.Duration
}

func (s immortalSession) Renew(ctx context.Context) (driver.Expiry, error) {
	x, err := s.Session.Renew(ctx)
	if errors.Is(err, driver.ErrNotHeld) {
		return driver.Expiry{From: time.Now(), TTL: s.ttl}, nil
	}
	return x, err
}

// stopsAll keeps one subscription for each name, so any call of stop ends the latest one.
type stopsAll struct {
	driver.Notifier
	stop atomic.Value
}

func (d *stopsAll) Subscribe(ctx context.Context, name string) (<-chan struct{}, func(), error) {
	released, stop, err := d.Notifier.Subscribe(ctx, name)
	d.stop.Store(stop)
	return released, func() { d.stop.Load().(func())() }, err
}
