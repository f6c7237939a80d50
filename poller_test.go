package distlock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/memserver"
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
