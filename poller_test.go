package distlock_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/memserver"
	"example.com/distlock/internal/test/expect"
)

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
		{"fixed lease", distlock.WithFixedLease(ttl), soon, 1, ttl - margin},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble(t, kind{}, func(e *env) {
				d := pollingDriver{e.driver("b"), make(chan struct{}, 1), make(chan uint64, 1)}
				l, err := distlock.New(d)
				e.is(err, nil)
				defer l.Close()
				holder := e.lock(e.locker("a"), "x")
				waiter := e.lockInBackground(bg, l, "x", test.opt)
				e.unlock(holder)
				time.Sleep(test.delay)
				synctest.Wait()
				before := e.s.Requests(memserver.Enqueue)
				d.grants <- e.s.Inspect("x").Number
				d.notify <- struct{}{}
				lk := (<-waiter).lk
				if polls := e.s.Requests(memserver.Enqueue) - before; polls != test.polls {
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
			d, err := memserver.NewDriver(store, nil)
			expect.NoError(t, err)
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
