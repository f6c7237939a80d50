package conformance_test

import (
	"context"
	"slices"
	"sync"
	"time"

	"example.com/distlock/conformance"
	"example.com/distlock/driver"
)

var (
	prompt       = kind{Prompt: true}
	promptPolled = kind{Prompt: true, PolledQueue: true}
)

// A call is a call of a driver's method. A hook may change its arguments before send, and its results afterwards.
type call struct {
	send     func() error
	repeated bool // the method was called before on the same lock, session or driver

	ctx    context.Context
	lock   *tamperedLock // has the request, and the results of the methods that acquire
	locks  []driver.Lock
	prefix string

	info    driver.Info
	holders []driver.Info
	marks   []driver.Mark
}

// tamper returns a backend in which a hook replaces the method with this name. The backend must have a queue.
func tamper(k kind, method string, f hook) func() conformance.Harness {
	return func() conformance.Harness {
		h := newMemory(k)
		h.wrap = func(d driver.Driver) driver.Driver {
			t := &tampered{sharingDriver: d.(sharingDriver), h: h, method: method, hook: f}
			if k.Sessions {
				return tamperedSessions{t}
			}
			return tamperedLeases{t}
		}
		return h
	}
}

type tampered struct {
	sharingDriver
	h      *memory
	method string
	hook   hook
	called sync.Map // by receiver
}

// do calls send, or the hook if it replaces this method of receiver.
func (d *tampered) do(receiver any, method string, c *call, send func() error) error {
	if method != d.method {
		return send()
	}
	_, c.repeated = d.called.LoadOrStore(receiver, true)
	c.send = send
	return d.hook(c)
}

// simple is do for a method whose results a hook need not change.
func (d *tampered) simple(ctx context.Context, receiver any, method string, send func(context.Context) error) error {
	c := &call{ctx: ctx}
	c.lock, _ = receiver.(*tamperedLock)
	return d.do(receiver, method, c, func() error { return send(c.ctx) })
}

func (d *tampered) Capabilities() driver.Capabilities {
	c := d.sharingDriver.Capabilities()
	c.Push = !d.h.PolledQueue // the wrapper hides Subscribe
	return c
}

func (d *tampered) Check(ctx context.Context) error {
	return d.simple(ctx, d, "Check", d.sharingDriver.Check)
}

func (d *tampered) NewLock(r driver.Request) driver.Lock {
	return d.newLock(&tamperedLock{d: d, r: r}, d.sharingDriver.NewLock)
}

func (d *tampered) NewSharedLock(r driver.Request, limit int) driver.Lock {
	return d.newLock(&tamperedLock{d: d, r: r, shared: true}, func(r driver.Request) driver.Lock {
		return d.sharingDriver.NewSharedLock(r, limit)
	})
}

func (d *tampered) newLock(l *tamperedLock, create func(driver.Request) driver.Lock) driver.Lock {
	if s, ok := l.r.Session.(tamperedSession); ok {
		l.r.Session = s.inner
	}
	_ = d.do(d, "NewLock", &call{lock: l}, func() error {
		l.inner = create(l.r).(driver.Marker)
		return nil
	})
	if d.h.PolledQueue {
		return tamperedPoller{l}
	}
	return tamperedQueuer{l}
}

func (d *tampered) Inspect(ctx context.Context, name string) (driver.Info, error) {
	c := &call{ctx: ctx}
	err := d.do(d, "Inspect", c, func() (err error) {
		c.info, err = d.sharingDriver.Inspect(ctx, name)
		return err
	})
	return c.info, err
}

func (d *tampered) Holders(ctx context.Context, name string) ([]driver.Info, error) {
	c := &call{ctx: ctx}
	err := d.do(d, "Holders", c, func() (err error) {
		c.holders, err = d.sharingDriver.Holders(ctx, name)
		return err
	})
	return c.holders, err
}

func (d *tampered) Marks(prefix string) driver.Pager[driver.Mark] {
	next := d.sharingDriver.Marks(prefix)
	return func(ctx context.Context) (_ []driver.Mark, more bool, err error) {
		c := &call{ctx: ctx, prefix: prefix}
		err = d.do(d, "Marks", c, func() (err error) {
			c.marks, more, err = next(ctx)
			return err
		})
		return c.marks, more, err
	}
}

func (d *tampered) Forget(ctx context.Context, name string) (found bool, err error) {
	err = d.simple(ctx, d, "Forget", func(ctx context.Context) (err error) {
		found, err = d.sharingDriver.Forget(ctx, name)
		return err
	})
	return found, err
}

type tamperedLeases struct{ *tampered }

func (d tamperedLeases) RenewAll(ctx context.Context, locks []driver.Lock) []error {
	c, errs := &call{ctx: ctx}, make([]error, len(locks))
	for _, l := range locks {
		c.locks = append(c.locks, l.(interface{ unwrap() driver.Lock }).unwrap())
	}
	if err := d.do(d, "RenewAll", c, func() error {
		copy(errs, d.sharingDriver.(driver.BatchRenewer).RenewAll(ctx, c.locks))
		return nil
	}); err != nil {
		return slices.Repeat([]error{err}, len(locks))
	}
	return errs
}

type tamperedSessions struct{ *tampered }

func (d tamperedSessions) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	s, x, err := d.sharingDriver.(driver.SessionDriver).OpenSession(ctx, ttl)
	return tamperedSession{d.tampered, s}, x, err
}

type tamperedSession struct {
	d     *tampered
	inner driver.Session
}

func (s tamperedSession) Renew(ctx context.Context) (x driver.Expiry, err error) {
	err = s.d.simple(ctx, s, "Renew", func(ctx context.Context) (err error) {
		x, err = s.inner.Renew(ctx)
		return err
	})
	return x, err
}

func (s tamperedSession) End(ctx context.Context) error {
	return s.d.simple(ctx, s, "End", s.inner.End)
}

type tamperedLock struct {
	d       *tampered
	inner   driver.Marker
	r       driver.Request
	shared  bool
	number  uint64
	granted bool
}

func (l *tamperedLock) unwrap() driver.Lock { return l.inner }

// ask calls a method that grants the lock unless it fails.
func (l *tamperedLock) ask(ctx context.Context, method string, send func(context.Context) (uint64, error)) (uint64, error) {
	err := l.d.simple(ctx, l, method, func(ctx context.Context) (err error) {
		l.number, err = send(ctx)
		l.granted = err == nil
		return err
	})
	return l.number, err
}

func (l *tamperedLock) Acquire(ctx context.Context) (uint64, error) {
	return l.ask(ctx, "Acquire", l.inner.Acquire)
}

func (l *tamperedLock) Renew(ctx context.Context) error {
	return l.d.simple(ctx, l, "Renew", l.inner.Renew)
}

func (l *tamperedLock) Release(ctx context.Context) error {
	return l.d.simple(ctx, l, "Release", l.inner.Release)
}

func (l *tamperedLock) Mark(ctx context.Context, keep time.Duration) error {
	return l.d.simple(ctx, l, "Mark", func(ctx context.Context) error { return l.inner.Mark(ctx, keep) })
}

func (l *tamperedLock) Marked(ctx context.Context) (done bool, err error) {
	err = l.d.simple(ctx, l, "Marked", func(ctx context.Context) (err error) {
		done, err = l.inner.Marked(ctx)
		return err
	})
	return done, err
}

type tamperedQueuer struct{ *tamperedLock }

func (l tamperedQueuer) Enqueue(ctx context.Context) (uint64, bool, error) {
	err := l.d.simple(ctx, l.tamperedLock, "Enqueue", func(ctx context.Context) (err error) {
		l.number, l.granted, err = l.inner.(driver.Queuer).Enqueue(ctx)
		return err
	})
	return l.number, l.granted, err
}

func (l tamperedQueuer) Wait(ctx context.Context) (uint64, error) {
	return l.ask(ctx, "Wait", l.inner.(driver.Queuer).Wait)
}

type tamperedPoller struct{ *tamperedLock }

func (l tamperedPoller) Poll(ctx context.Context) (uint64, error) {
	return l.ask(ctx, "Poll", l.inner.(driver.Poller).Poll)
}

func (l tamperedPoller) Granted() (uint64, bool) {
	_ = l.d.do(l.tamperedLock, "Granted", &call{lock: l.tamperedLock}, func() error {
		l.number, l.granted = l.inner.(driver.Poller).Granted()
		return nil
	})
	return l.number, l.granted
}
