package conformance

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"example.com/distlock/driver"
)

// A client calls a driver as distlock does. All its locks have the same TTL. If the
// driver has sessions, one session carries them all.
type client struct {
	e       *env
	d       driver.Driver
	ttl     time.Duration
	session driver.Session // nil if the driver has none
}

// driver returns a driver with its own connection. The caller must close it.
func (e *env) driver() driver.Driver {
	e.Helper()
	d := e.h.(DriverOpener).OpenDriver(e.unlessStalled())
	if w, ok := d.(driver.Warner); ok {
		w.OnWarning(func(error) {})
	}
	return d
}

// client returns a client with its own connection.
func (e *env) client(ttl time.Duration) *client {
	e.Helper()
	c := &client{e: e, d: e.driver(), ttl: ttl}
	e.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(e.ctx), waitTimeout)
		defer cancel()
		if c.session != nil {
			_ = c.session.End(ctx) // after an error the session expires
		}
		if err := c.d.Close(ctx); err != nil {
			e.unlessStalled().Errorf("Close of the driver: %v", err)
		}
	})
	e.retry("Check", func() error { return c.d.Check(e.ctx) })
	if d, ok := c.d.(driver.SessionDriver); ok {
		e.retry("OpenSession", func() error {
			s, x, err := d.OpenSession(e.ctx, ttl)
			if err == nil {
				c.session = s
				e.checkExpiry(x)
			}
			return err
		})
	}
	return c
}

// end ends the session. The client must not be used afterwards.
func (c *client) end(ctx context.Context) error {
	s := c.session
	c.session = nil
	return s.End(ctx)
}

// take acquires a free lock.
func (c *client) take(name string) *attempt {
	c.e.Helper()
	lk := c.newLock(name)
	lk.acquire()
	return lk
}

// cycleTime returns how long it takes to acquire and release a free lock. It is a median, so one stall does not count.
func (c *client) cycleTime(name string) time.Duration {
	c.e.Helper()
	times := make([]time.Duration, 3)
	for i := range times {
		began := time.Now()
		c.take(name).release()
		times[i] = time.Since(began)
	}
	slices.Sort(times)
	return times[1]
}

// refused checks that the client cannot acquire a lock that another owner holds.
func (c *client) refused(name string) {
	c.e.Helper()
	if lk := c.newLock(name); lk.try() {
		c.e.overlap(name, "Acquire(%q) granted a lock that another owner holds (number %d)", name, lk.number)
	}
}

// await waits until a lock expires, which its owner must not renew, and acquires it.
func (c *client) await(name string) (lk *attempt) {
	c.e.Helper()
	c.e.eventually(name+" expires and can be acquired", func() bool {
		lk = c.newLock(name)
		return lk.try()
	})
	return lk
}

// subscribe subscribes to the releases of a lock. The driver must be a Notifier. stop may be called twice.
func (c *client) subscribe(name string) (released <-chan struct{}, stop func()) {
	c.e.Helper()
	c.e.retry("Subscribe", func() (err error) {
		released, stop, err = c.d.(driver.Notifier).Subscribe(c.e.ctx, name)
		return err
	})
	return released, sync.OnceFunc(stop)
}

// renewals renews locks. It returns one result for each: nil or ErrNotHeld.
func (c *client) renewals(lks ...*attempt) (errs []error) {
	c.e.Helper()
	c.e.retry("renewal", func() error {
		errs = nil
		if d, ok := c.d.(driver.BatchRenewer); ok {
			var locks []driver.Lock
			for _, lk := range lks {
				locks = append(locks, lk.Lock)
			}
			errs = d.RenewAll(c.e.ctx, locks)
		} else {
			for _, lk := range lks {
				errs = append(errs, lk.Renew(c.e.ctx))
			}
		}
		if len(errs) != len(lks) {
			c.e.Fatalf("RenewAll of %d locks returned %d results", len(lks), len(errs))
		}
		for _, err := range errs {
			if err != nil && !errors.Is(err, driver.ErrNotHeld) {
				return err
			}
		}
		return nil
	})
	return errs
}

// An attempt is a driver.Lock with its name and number.
type attempt struct {
	driver.Lock
	*client
	name   string
	number uint64    // returned when the lock was granted
	sent   time.Time // start of the latest request from which distlock would count the TTL
}

func (c *client) newLock(name string) *attempt {
	return &attempt{client: c, name: name, Lock: c.d.NewLock(c.request(name))}
}

// newSeat returns an attempt on a lock with a limit of 2.
func (c *client) newSeat(name string) *attempt {
	c.e.Helper()
	d, ok := c.d.(driver.Sharer)
	if !ok {
		c.e.Fatal("Sharing is claimed, but the driver is not a Sharer")
	}
	return &attempt{client: c, name: name, Lock: d.NewSharedLock(c.request(name), 2)}
}

// request returns a Request with a new owner.
func (c *client) request(name string) driver.Request {
	return driver.Request{Name: name, Owner: rand.Text()[:22], TTL: c.ttl, Session: c.session, Lost: func(error) {}}
}

// try calls Acquire, and reports whether the lock was granted.
func (lk *attempt) try() bool {
	lk.e.Helper()
	return lk.ask("Acquire", lk.Acquire)
}

// ask calls f, which is Acquire or Poll, and reports whether the lock was granted.
func (lk *attempt) ask(method string, f func(context.Context) (uint64, error)) (granted bool) {
	e := lk.e
	e.Helper()
	e.retry(method, func() error {
		lk.sent = time.Now()
		number, err := f(e.ctx)
		if _, held := errors.AsType[*driver.HeldError](err); held {
			return nil
		}
		if err == nil {
			granted = true
			lk.granted(number)
		}
		return err
	})
	return granted
}

// acquire acquires the lock, which must be free.
func (lk *attempt) acquire() {
	lk.e.Helper()
	if !lk.try() {
		lk.e.unlessStalled().Fatalf("Acquire(%q) of a free lock: ErrHeld", lk.name) // a request that timed out may arrive late
	}
}

// enqueue joins the queue for a lock that another owner holds.
func (lk *attempt) enqueue() {
	e := lk.e
	e.Helper()
	if p, ok := lk.Lock.(driver.Poller); ok {
		if _, granted := p.Granted(); granted || lk.ask("Poll", p.Poll) {
			e.overlap(lk.name, "a poll for %q granted a lock that another owner holds", lk.name)
		}
		return
	}
	if lk.join() {
		e.overlap(lk.name, "Enqueue(%q) granted a lock that another owner holds", lk.name)
	}
}

// join calls Enqueue, and reports whether the lock was granted.
func (lk *attempt) join() (granted bool) {
	lk.e.Helper()
	lk.e.retry("Enqueue", func() error {
		lk.sent = time.Now()
		number, ok, err := lk.Lock.(driver.Queuer).Enqueue(lk.e.ctx)
		if granted = ok; granted {
			lk.granted(number)
		}
		return err
	})
	return granted
}

// wait waits in the queue until the lock is granted.
func (lk *attempt) wait() {
	e := lk.e
	e.Helper()
	if p, ok := lk.Lock.(driver.Poller); ok {
		e.eventually("Poll acquires the lock", func() bool { return lk.ask("Poll", p.Poll) })
		return
	}
	ctx, cancel := e.withTimeout()
	defer cancel()
	e.retry("Wait", func() error {
		number, err := lk.Lock.(driver.Queuer).Wait(ctx)
		if err == nil {
			lk.granted(number)
		}
		return err
	})
}

// waitBriefly calls Wait with a short timeout. Another owner holds the lock, so Wait must
// fail. A Poller polls once more instead.
func (lk *attempt) waitBriefly() {
	e := lk.e
	e.Helper()
	if _, ok := lk.Lock.(driver.Poller); ok {
		lk.enqueue()
		return
	}
	ctx, cancel := context.WithTimeout(e.ctx, 50*time.Millisecond)
	defer cancel()
	if _, err := lk.Lock.(driver.Queuer).Wait(ctx); err == nil {
		e.overlap(lk.name, "Wait for %q granted a lock that another owner holds", lk.name)
	} else if errors.Is(err, driver.ErrNotHeld) {
		e.Fatalf("Wait for %q: %v, want an error of the ctx, since the place in the queue still exists", lk.name, err)
	}
}

// granted stores the number of a lock that was granted, and checks it.
func (lk *attempt) granted(number uint64) {
	lk.e.Helper()
	lk.number = number
	if lk.e.caps.Fencing != (number > 0) || number >= 1<<58 {
		lk.e.Fatalf("lock %q has number %d, but Fencing is %v", lk.name, number, lk.e.caps.Fencing)
	}
}

// renew renews a lock that is held, or its session.
func (lk *attempt) renew() {
	e := lk.e
	e.Helper()
	if s := lk.session; s != nil {
		e.retry("Renew of a session", func() error {
			x, err := s.Renew(e.ctx)
			if err == nil {
				e.checkExpiry(x)
			}
			return err
		})
		return
	}
	if err := lk.renewals(lk)[0]; err != nil {
		e.Fatalf("renewal of %q, which must be held: %v", lk.name, err)
	}
}

// marked reports whether the name is marked as done.
func (lk *attempt) marked() (done bool) {
	lk.e.Helper()
	lk.e.retry("Marked", func() (err error) {
		done, err = lk.Lock.(driver.Marker).Marked(lk.e.ctx)
		return err
	})
	return done
}

// release releases a lock that is held.
func (lk *attempt) release() {
	lk.e.Helper()
	lk.e.retry("Release", func() error { return lk.Release(lk.e.ctx) })
}

// cleanUp releases a lock that may be held. It accepts ErrNotHeld.
func (lk *attempt) cleanUp() {
	lk.e.Helper()
	lk.e.retry("Release", func() error {
		if err := lk.Release(lk.e.ctx); !errors.Is(err, driver.ErrNotHeld) {
			return err
		}
		return nil
	})
}

// checkExpiry checks that an Expiry has a TTL and does not start in the future.
func (e *env) checkExpiry(x driver.Expiry) {
	e.Helper()
	if x.TTL <= 0 || x.From.IsZero() || x.From.After(time.Now()) {
		e.Fatalf("Expiry %+v, want a positive TTL, and a time in the past in From", x)
	}
}

// retry calls fn, and retries a few times after network errors.
func (e *env) retry(what string, fn func() error) {
	e.Helper()
	for n := 1; ; n++ {
		err := fn()
		if err == nil {
			return
		}
		_, permanent := errors.AsType[*driver.PermanentError](err)
		if n == 5 || permanent || errors.Is(err, driver.ErrHeld) || errors.Is(err, driver.ErrNotHeld) {
			e.unlessStalled().Fatalf("%s: %v", what, err)
		}
	}
}

// wantNotHeld checks that call returns ErrNotHeld. It retries after network errors.
func (e *env) wantNotHeld(what string, call func() error) {
	e.Helper()
	e.retry(what, func() error {
		err := call()
		if err == nil {
			e.Fatalf("%s: no error, want ErrNotHeld", what)
		}
		if errors.Is(err, driver.ErrNotHeld) {
			return nil
		}
		return err
	})
}

// endedContext returns a context that is done.
func (e *env) endedContext() context.Context {
	ctx, cancel := context.WithCancel(e.ctx)
	cancel()
	return ctx
}
