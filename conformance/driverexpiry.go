package conformance

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"example.com/distlock/driver"
)

// driverExpiry tests what package driver says about the TTL of a lock without a session.
func driverExpiry() []Case {
	return []Case{
		{
			Name:  "driver/each-request-restores-the-ttl",
			Rule:  "A lock lasts for its full TTL from the start of the latest Acquire, Enqueue, Poll or Renew, even if an earlier request has acquired it or joined the queue.",
			needs: all(opens, not(sharedSession)),
			waits: true,
			run: func(e *env) {
				a, b := e.client(e.renewTTL()), e.client(e.long)
				var wg sync.WaitGroup
				for what, h := range histories(a, b) {
					wg.Go(func() {
						lk := a.newLock(e.name(what))
						second := h(lk)
						e.sleep(a.ttl/2, "half of the TTL passes")
						second()
						e.sleep(time.Until(lk.sent.Add(a.ttl*4/5)), "the TTL of the first request ends")
						if !b.newLock(lk.name).try() {
							return
						}
						if lasted := time.Since(lk.sent); lasted < a.ttl*98/100 { // the server's clock may be faster
							e.Errorf("two holders at once: with a TTL of %v, a rival got the lock %v after %s", a.ttl, lasted, what)
						}
					})
				}
				wg.Wait()
			},
		},
		{
			Name:  "driver/abandoned-place-expires",
			Rule:  "A place in the queue expires if its waiter neither renews it nor polls. The next waiter gets the lock, and Wait no longer grants it to the first.",
			needs: all(opens, fifo, not(sharedSession)),
			waits: true,
			run: func(e *env) {
				owner, name := e.client(e.long).take(e.name("x")), e.name("x")
				silent, next := e.client(e.ttl).newLock(name), e.client(e.long).newLock(name)
				silent.enqueue()
				e.sleep(e.ttl+e.ttl/4, "the place expires")
				next.enqueue()
				owner.release()
				next.wait()
				if q, ok := silent.Lock.(driver.Queuer); ok {
					ctx, cancel := e.withTimeout()
					defer cancel()
					e.wantNotHeld("Wait in a place that has expired", func() error {
						if _, err := q.Wait(ctx); err != nil {
							return err
						}
						return q.Renew(ctx) // the place may have lasted until the release, and the lock has expired since
					})
				}
			},
		},
		{
			Name:  "driver/expired-data-is-not-shown",
			Rule:  "Inspect, Locks and Marks do not show a lock or a mark that has expired, even if nobody has asked for the name since.",
			needs: all(opens, inspects, not(sharedSession)),
			waits: true,
			run: func(e *env) {
				l, lk := e.locker(), e.client(e.ttl).take(e.name("x"))
				if e.caps.List {
					e.retry("Mark", func() error { return lk.Lock.(driver.Marker).Mark(e.ctx, time.Second) })
				}
				e.sleep(e.ttl, "the lock expires")
				e.eventually("Inspect shows that the lock is free", func() bool { return !e.inspect(l, lk.name).Held })
				if e.caps.List {
					e.eventually("Locks leaves out the lock", func() bool { return len(collect(e, l.Locks, lk.name)) == 0 })
					e.eventually("Marks leaves out the mark", func() bool { return len(collect(e, l.Marks, lk.name)) == 0 })
				}
			},
		},
	}
}

// A history makes the first request of an attempt. It returns a function that makes a second one, after which the
// attempt holds the lock.
type history func(lk *attempt) (second func())

// histories returns the ways in which a can get a lock with two requests, by the second request. The locks of b are in
// its way.
func histories(a, b *client) map[string]history {
	hs := map[string]history{
		"a repeated Acquire": func(lk *attempt) func() {
			lk.acquire()
			return lk.acquire
		},
		"Renew": func(lk *attempt) func() {
			lk.acquire()
			return lk.renewAlone
		},
	}
	if _, ok := a.d.(driver.BatchRenewer); ok {
		hs["RenewAll"] = func(lk *attempt) func() {
			first := a.take(a.e.name("first of the batch"))
			lk.acquire()
			return func() {
				lk.sent = time.Now()
				if err := a.renewals(first, lk)[1]; err != nil {
					a.e.unlessStalled().Fatalf("renewal of %q, which must be held: %v", lk.name, err)
				}
			}
		}
	}
	if a.e.caps.Sharing {
		hs["a repeated Acquire of a sharer"] = func(lk *attempt) func() {
			*lk = *a.newSeat(lk.name)
			lk.acquire()
			return lk.acquire
		}
	}
	switch a.newLock(a.e.name("x")).Lock.(type) {
	case driver.Poller:
		maps.Copy(hs, pollerHistories(a, b))
	case driver.Queuer:
		maps.Copy(hs, queuerHistories(b))
	}
	return hs
}

func pollerHistories(a, b *client) map[string]history {
	return map[string]history{
		"a repeated Poll": func(lk *attempt) func() {
			lk.wait()
			return lk.wait
		},
		"a Poll that follows the release": func(lk *attempt) func() {
			lk.behind(b).release()
			return func() { lk.pollAgain(a.e.ctx) }
		},
		"a failed Poll that follows the notification": func(lk *attempt) func() {
			if _, ok := a.d.(driver.Notifier); ok {
				_, stop := a.subscribe(lk.name)
				a.e.Cleanup(stop)
			}
			lk.behind(b).release()
			return func() { lk.pollAgain(a.e.endedContext()) }
		},
	}
}

func queuerHistories(b *client) map[string]history {
	waiter := func(second func(*attempt)) history {
		return func(lk *attempt) func() {
			owner := lk.behind(b)
			return func() {
				second(lk)
				lk.e.sleep(time.Until(lk.sent.Add(lk.ttl*3/5)), "the first TTL of the place ends")
				owner.release()
				lk.wait()
			}
		}
	}
	return map[string]history{
		"a repeated Enqueue": func(lk *attempt) func() {
			if !lk.join() {
				b.e.Fatalf("Enqueue(%q) has not granted a free lock", lk.name)
			}
			return lk.joinAndWait
		},
		"an Enqueue that follows the release": func(lk *attempt) func() {
			lk.behind(b).release()
			return lk.joinAndWait
		},
		"a repeated Enqueue of a waiter": waiter((*attempt).enqueue),
		"Renew of a waiter":              waiter((*attempt).renewAlone),
	}
}

// behind lets c acquire the lock, and makes lk wait for it. It returns the lock of c.
func (lk *attempt) behind(c *client) (owner *attempt) {
	lk.e.Helper()
	owner = c.take(lk.name)
	lk.enqueue()
	return owner
}

// pollAgain calls Poll with ctx, and then goes on as distlock does until it has the lock.
func (lk *attempt) pollAgain(ctx context.Context) {
	e := lk.e
	e.Helper()
	poll := func(ctx context.Context) bool {
		p := lk.Lock.(driver.Poller)
		lk.sent = time.Now()
		_, err := p.Poll(ctx)
		if errors.Is(err, driver.ErrNotHeld) { // the place has missed too many polls
			*lk = *lk.newLock(lk.name)
			return false
		}
		if err == nil {
			return true
		}
		_, granted := p.Granted()
		return granted
	}
	if !poll(ctx) {
		e.eventually("Poll acquires the lock", func() bool { return poll(e.ctx) })
	}
}

// joinAndWait calls Enqueue, and Wait if that is necessary.
func (lk *attempt) joinAndWait() {
	lk.e.Helper()
	if !lk.join() {
		lk.wait()
	}
}

// renewAlone calls Renew, even if the driver is a BatchRenewer.
func (lk *attempt) renewAlone() {
	lk.e.Helper()
	lk.e.retry("Renew", func() error {
		lk.sent = time.Now()
		return lk.Renew(lk.e.ctx)
	})
}
