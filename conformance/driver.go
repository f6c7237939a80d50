package conformance

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/optional"
)

// A markReader is a lock of a built-in driver, through which Repeat reads a job's record.
type markReader interface {
	MarkMetadata(context.Context) ([]string, error)
}

// driverArea tests the rules of package driver. Its cases call the driver directly.
func driverArea() []Case {
	return []Case{
		{
			Name:  "driver/static-capabilities",
			Rule:  "Capabilities returns the same value before and after the first request.",
			needs: all(opens),
			run: func(e *env) {
				d := e.driver()
				before := d.Capabilities()
				e.retry("Check", func() error { return d.Check(e.ctx) })
				if after := d.Capabilities(); after != before {
					e.Errorf("Capabilities before the first request: %+v\nafter it: %+v", before, after)
				}
				if before != e.caps {
					e.Errorf("Capabilities of the driver: %+v\nof the harness: %+v", before, e.caps)
				}
				e.retry("Close", func() error { return d.Close(e.ctx) })
			},
		},
		{
			Name:  "driver/repeated-check",
			Rule:  "Check may be called again, and while another call is running.",
			needs: all(opens),
			run: func(e *env) {
				d := e.driver()
				check := func() { e.retry("Check", func() error { return d.Check(e.ctx) }) }
				var wg sync.WaitGroup
				wg.Go(check)
				wg.Go(check)
				wg.Wait()
				check()
				e.retry("Close", func() error { return d.Close(e.ctx) })
			},
		},
		{
			Name:  "driver/interfaces",
			Rule:  "Capabilities match the interfaces of the driver: SharedSession needs a SessionDriver, Inspect an Inspector, Marks a Marker, List a Lister, Sharing a Sharer, Push a Queuer or Notifier, and FIFO a Queuer or Poller.",
			needs: all(opens),
			run: func(e *env) {
				c := e.client(e.long)
				_, sessions := c.d.(driver.SessionDriver)
				_, notifies := c.d.(driver.Notifier)
				lk := c.newLock(e.name("x")).Lock
				_, queues := lk.(driver.Queuer)
				if sessions != e.caps.SharedSession {
					e.Errorf("SharedSession is %v, but the driver implements SessionDriver: %v", e.caps.SharedSession, sessions)
				}
				if _, polls := lk.(driver.Poller); e.caps.FIFO && !queues && !polls {
					e.Error("FIFO is claimed, but the locks are neither Queuers nor Pollers")
				}
				if _, ok := c.d.(driver.Inspector); ok != e.caps.Inspect {
					e.Errorf("Inspect is %v, but the driver implements Inspector: %v", e.caps.Inspect, ok)
				}
				if _, ok := lk.(driver.Marker); ok != e.caps.Marks {
					e.Errorf("Marks is %v, but the locks implement Marker: %v", e.caps.Marks, ok)
				}
				if _, ok := c.d.(driver.Lister); ok != e.caps.List {
					e.Errorf("List is %v, but the driver implements Lister: %v", e.caps.List, ok)
				}
				if _, ok := c.d.(driver.Sharer); ok != e.caps.Sharing {
					e.Errorf("Sharing is %v, but the driver implements Sharer: %v", e.caps.Sharing, ok)
				}
				if e.caps.Push != (queues || notifies) {
					e.Errorf("Push is %v, but the driver implements Queuer or Notifier: %v", e.caps.Push, queues || notifies)
				}
			},
		},
		{
			Name:  "driver/repeated-acquire",
			Rule:  "If Acquire is repeated after a lost reply, it grants the lock again, with a number that is not smaller. One Release is then enough.",
			needs: all(opens),
			run: func(e *env) {
				a, b, name := e.client(e.long), e.client(e.long), e.name("x")
				lk := a.take(name)
				first := lk.number
				lk.acquire()
				if lk.number < first {
					e.Errorf("tokens out of order: number %d, then %d for the same owner", first, lk.number)
				}
				b.refused(name)
				lk.release()
				next := b.take(name)
				if e.caps.Fencing && next.number <= lk.number {
					e.Errorf("tokens out of order: number %d of the next owner is not larger than %d", next.number, lk.number)
				}
			},
		},
		{
			Name:  "driver/one-seat-per-sharer",
			Rule:  "With Sharing, an owner counts once against the limit, even if its Acquire is repeated. Release removes only that owner, even if it is repeated.",
			needs: all(opens, shares),
			run: func(e *env) {
				a, b, name := e.client(e.long), e.client(e.long), e.name("x")
				full := func() {
					e.Helper()
					lk := b.newSeat(name)
					if lk.try() {
						e.overlap(name, "Acquire(%q) granted a third owner a lock with a limit of 2", name)
					}
				}
				first, second, third := a.newSeat(name), a.newSeat(name), b.newSeat(name)
				for _, lk := range []*attempt{first, first, second, second, first} { // the last two meet a full lock
					lk.acquire()
				}
				full()
				second.release()
				third.acquire()
				second.cleanUp()
				full()
				first.renew()
				first.release()
				a.refused(name)
				third.release()
				a.take(name)
			},
		},
		{
			Name:  "driver/refusal-leaves-nothing",
			Rule:  "If another owner holds the lock, Acquire returns a *HeldError and leaves nothing at the server. After the release, other Clients can acquire the lock.",
			needs: all(opens),
			run: func(e *env) {
				a, b, c, name := e.client(e.long), e.client(e.long), e.client(e.long), e.name("x")
				lk := a.take(name)
				for range 3 {
					a.refused(name)
					b.refused(name)
				}
				lk.renew()
				lk.release()
				c.take(name)
			},
		},
		{
			Name:  "driver/refusal-describes-the-holder",
			Rule:  "The fields of a HeldError are either empty, or have the metadata of the holder and the time that its lock has left.",
			needs: all(opens),
			run: func(e *env) {
				a, b, name := e.client(e.long), e.client(e.long), e.name("x")
				withMetadata := func(c *client, metadata string) *attempt {
					r := c.request(name)
					r.Metadata = metadata
					return &attempt{client: c, name: name, Lock: c.d.NewLock(r)}
				}
				withMetadata(a, "holder").acquire()
				rival := withMetadata(b, "rival")
				e.retry("Acquire", func() error {
					_, err := rival.Acquire(e.ctx)
					if err == nil {
						e.overlap(name, "Acquire(%q) granted a lock that another owner holds", name)
					}
					held, ok := errors.AsType[*driver.HeldError](err)
					if !ok {
						return err
					}
					// The server may have granted a longer TTL.
					if held.Metadata != "" && held.Metadata != "holder" || held.Remaining < 0 || held.Remaining > 10*e.long {
						e.Errorf(`HeldError %+v for a lock with the metadata "holder" and a TTL of %v`, *held, e.long)
					}
					return nil
				})
			},
		},
		{
			Name:  "driver/failure-is-no-answer",
			Rule:  `A request that fails returns an error. It does not say "not held", "not marked" or "free" about a lock that is held and marked.`,
			needs: all(opens),
			run: func(e *env) {
				a := e.client(e.long)
				start := time.Now()
				lk := a.take(e.name("x"))
				took := time.Since(start)
				if m, ok := lk.Lock.(driver.Marker); ok {
					e.retry("Mark", func() error { return m.Mark(e.ctx, markKeep) })
				}
				for method, denies := range lk.denials() {
					for _, timeout := range []time.Duration{0, rand.N(took + 1)} {
						ctx, cancel := context.WithTimeout(e.ctx, timeout)
						if denies(ctx) {
							e.unlessStalled().Errorf("with a timeout of %v, %s denies that the lock or its mark exists", timeout, method)
						}
						cancel()
					}
				}
			},
		},
		{
			Name:  "driver/many-locks",
			Rule:  "A driver runs no goroutine for each lock. It renews 100 locks at once. A built-in driver that reads fixed leases also reads 100 at once.",
			needs: all(opens),
			run: func(e *env) {
				const many = 100
				a, lks := e.client(e.long), make([]*attempt, min(many, cmp.Or(e.caps.LocksPerSession, many)))
				running := trackGoroutines(e.ctx, func() {
					for i := range lks {
						lks[i] = a.take(e.name(strconv.Itoa(i)))
					}
				})
				e.eventually("the driver runs fewer goroutines than it has locks", func() bool { return running() < many })
				if a.session == nil {
					if err := errors.Join(a.renewals(lks...)...); err != nil {
						e.unlessStalled().Errorf("renewal of locks that must be held: %v", err)
					}
				}
				if d, ok := a.d.(optional.BatchReader); ok {
					a.checkReadAll(d, lks)
				}
			},
		},
		{
			Name:  "driver/release-checks-the-owner",
			Rule:  "If an attempt has not acquired the lock, its Release does not affect the owner of the lock.",
			needs: all(opens),
			run: func(e *env) {
				a, b, name := e.client(e.long), e.client(e.long), e.name("x")
				owner := a.take(name)
				for _, c := range []*client{a, b} {
					lk := c.newLock(name)
					if _, err := lk.Acquire(e.endedContext()); err == nil {
						e.overlap(name, "Acquire(%q) with a cancelled ctx granted a lock that another owner holds", name)
					} else if !errors.Is(err, driver.ErrHeld) { // after a HeldError the Lock must not be used again
						lk.cleanUp()
					}
				}
				owner.renew()
				e.client(e.long).refused(name)
			},
		},
		{
			Name:  "driver/unknown-outcome",
			Rule:  "An Acquire that timed out may have acquired the lock. Then a second Acquire must succeed, and Release must remove the lock.",
			needs: all(opens),
			run: func(e *env) {
				a, b, name := e.client(e.long), e.client(e.long), e.name("x")
				took := a.cycleTime(name)
				for i := range 30 {
					lk := a.newLock(name)
					ctx, cancel := context.WithTimeout(e.ctx, rand.N(took+1))
					_, err := lk.Acquire(ctx)
					cancel()
					if errors.Is(err, driver.ErrHeld) {
						e.Fatalf("Acquire(%q) of a free lock: %v", name, err)
					}
					if errors.Is(err, driver.ErrNotHeld) {
						e.unlessStalled().Fatalf("Acquire(%q): %v, but no session has ended", name, err)
					}
					e.sleep(took, "the request reaches the server") // some servers cannot refuse it after the release
					if i%2 == 0 {
						lk.acquire()
						lk.release()
					} else {
						lk.cleanUp()
					}
					b.take(name).release()
				}
			},
		},
		{
			Name:  "driver/release-without-a-reply",
			Rule:  "A Release that timed out may have released the lock. Then the next Release must return nil, not ErrNotHeld.",
			needs: all(opens),
			run: func(e *env) {
				a, b, name := e.client(e.long), e.client(e.long), e.name("x")
				took := a.cycleTime(name)
				for range 30 {
					lk := a.take(name)
					ctx, cancel := context.WithTimeout(e.ctx, rand.N(took+1))
					err := lk.Release(ctx)
					cancel()
					if errors.Is(err, driver.ErrNotHeld) {
						e.Fatalf("Release(%q) of a held lock: %v", name, err)
					}
					if err != nil {
						lk.release()
					}
					b.take(name).release()
				}
			},
		},
		{
			Name:  "driver/second-release-is-harmless",
			Rule:  "If Release is repeated after a lost reply, it returns nil or ErrNotHeld, and does not affect the next owner.",
			needs: all(opens),
			run: func(e *env) {
				a, b, name := e.client(e.long), e.client(e.long), e.name("x")
				for _, c := range []*client{a, b} {
					old := a.take(name)
					old.release()
					next := c.take(name)
					old.cleanUp()
					next.renew()
					e.client(e.long).refused(name)
					next.release()
				}
			},
		},
		{
			Name:  "driver/renew-after-release",
			Rule:  "A Renew that comes after the Release returns ErrNotHeld, and does not bring the lock back.",
			needs: all(opens, not(sharedSession)),
			run: func(e *env) {
				lk := e.client(e.long).take(e.name("x"))
				lk.release()
				e.wantNotHeld("Renew of a released lock", func() error { return lk.Renew(e.ctx) })
				e.client(e.long).take(lk.name)
			},
		},
		{
			Name:  "driver/release-after-expiry",
			Rule:  "If the lock has expired and has a new owner, Release returns ErrNotHeld and does not affect the new owner.",
			needs: all(opens, not(sharedSession)),
			waits: true,
			run: func(e *env) {
				a, b, name := e.client(e.ttl), e.client(e.long), e.name("x")
				old := a.take(name)
				next := b.await(name)
				if err := old.Release(e.ctx); !errors.Is(err, driver.ErrNotHeld) {
					e.Errorf("Release of an expired lock: %v, want ErrNotHeld", err)
				}
				next.renew()
				e.client(e.long).refused(name)
			},
		},
		{
			Name:  "driver/renew-checks-the-owner",
			Rule:  "If the lock has expired and has a new owner, Renew returns ErrNotHeld and does not extend the lock. RenewAll returns that error at the index of the lock.",
			needs: all(opens, not(sharedSession)),
			waits: true,
			run: func(e *env) {
				a, b, c, name := e.client(e.ttl), e.client(e.ttl), e.client(e.long), e.name("x")
				old := a.take(name)
				b.await(name) // b does not renew it, so it must expire although a calls Renew
				a.ttl = e.long
				before, after := a.take(e.name("before")), a.take(e.name("after"))
				e.eventually("the lock expires, since its owner does not renew it", func() bool {
					if old.Renew(e.ctx) == nil {
						e.Fatal("Renew of an expired lock returned nil")
					}
					for i, err := range a.renewals(before, old, after) {
						if expired := i == 1; expired != (err != nil) {
							e.Fatalf("renewal of three locks after only the second one has expired: result %d is %v", i+1, err)
						}
					}
					return c.newLock(name).try()
				})
			},
		},
		{
			Name:  "driver/mark-checks-the-owner",
			Rule:  "Only the owner of a lock can mark its name as done. The next owners see the mark.",
			needs: all(opens, marks),
			run: func(e *env) {
				a, b, name := e.client(e.long), e.client(e.long), e.name("x")
				old := a.take(name)
				old.release()
				next := b.take(name)
				if err := old.Lock.(driver.Marker).Mark(e.ctx, markKeep); !errors.Is(err, driver.ErrNotHeld) {
					e.Errorf("Mark by a former owner: %v, want ErrNotHeld", err)
				}
				if next.marked() {
					e.Error("a former owner has marked the name")
				}
				for range 2 { // the first reply may have been lost
					e.retry("Mark", func() error { return next.Lock.(driver.Marker).Mark(e.ctx, markKeep) })
				}
				next.release()
				if last := a.take(name); !last.marked() {
					e.Error("the next owner does not see the mark")
				}
				if reader, ok := next.Lock.(markReader); ok { // an idle replica of Repeat has no lock and no session
					if b.session != nil {
						e.retry("End", func() error { return b.end(e.ctx) })
					}
					e.eventually("a former owner reads the mark", func() bool {
						copies, err := reader.MarkMetadata(e.ctx)
						return err == nil && len(copies) > 0
					})
				}
			},
		},
		{
			Name:  "driver/release-leaves-the-queue",
			Rule:  "Release removes a waiter from the queue, even if Enqueue or Poll was repeated or the waiter has just been granted the lock. The next waiter gets the lock.",
			needs: all(opens, fifo),
			run: func(e *env) {
				owner, name := e.client(e.long).take(e.name("x")), e.name("x")
				a, b, c := e.client(e.long).newLock(name), e.client(e.long).newLock(name), e.client(e.long).newLock(name)
				a.enqueue()
				b.enqueue()
				c.enqueue()
				a.enqueue()
				a.waitBriefly()
				a.release()
				owner.release()
				b.release() // b has just been granted the lock
				c.wait()
				if e.caps.Fencing && c.number <= owner.number {
					e.Errorf("tokens out of order: number %d of a waiter is not larger than %d of the previous owner", c.number, owner.number)
				}
				c.renew()
				e.client(e.long).refused(name)
			},
		},
		{
			Name:  "driver/release-is-announced",
			Rule:  "With Push, a release ends the Wait of the first waiter in the queue, or notifies the subscribers. The end of a subscription does not affect the next one for the name.",
			needs: all(opens, pushes),
			run: func(e *env) {
				a, b, name := e.client(e.long), e.client(e.long), e.name("x")
				lk := b.newLock(name)
				if _, ok := lk.Lock.(driver.Queuer); ok {
					owner := a.take(name)
					lk.enqueue()
					owner.release()
					lk.wait()
					return
				}
				_, stopFirst := b.subscribe(name)
				e.Cleanup(stopFirst)
				released, stop := b.subscribe(name)
				e.Cleanup(stop)
				stopFirst()
				for range 3 { // the first value may be due to an earlier release
					e.eventually("the subscriber is notified of a release", func() bool {
						owner, waiter := a.take(name), b.newLock(name)
						if _, ok := waiter.Lock.(driver.Poller); ok { // only the first waiter is notified
							waiter.enqueue()
							defer waiter.release()
						}
						owner.release()
						select {
						case <-released:
							return true
						default: // the notification is late or lost
							return false
						}
					})
				}
			},
		},
		{
			Name:  "driver/session-end",
			Rule:  "Once End has returned nil, the locks of the session are free. Other sessions are not affected.",
			needs: all(opens, sharedSession),
			run: func(e *env) {
				a, b, c := e.client(e.long), e.client(e.long), e.client(e.long)
				first, second, other := a.take(e.name("first")), a.take(e.name("second")), b.take(e.name("other"))
				first.renew()
				second.renew()
				if err := a.end(e.ctx); err != nil {
					e.unlessStalled().Fatalf("End of a session: %v", err)
				}
				c.take(first.name)
				c.take(second.name)
				other.renew()
				c.refused(other.name)
			},
		},
		{
			Name:  "driver/nothing-extends-an-ended-session",
			Rule:  "After a call of End that fails, nothing extends the session: its locks are free after the TTL.",
			needs: all(opens, sharedSession),
			waits: true,
			run: func(e *env) {
				a, b, name := e.client(e.ttl), e.client(e.long), e.name("x")
				a.take(name)
				if a.end(e.endedContext()) == nil { // it may succeed nevertheless
					b.take(name)
				} else {
					b.await(name)
				}
			},
		},
	}
}

// denials returns the requests that can deny that lk is held and marked, by the name of their method. Each reports
// whether it has done so.
func (lk *attempt) denials() map[string]func(context.Context) bool {
	notHeld := func(err error) bool { return errors.Is(err, driver.ErrNotHeld) }
	calls := map[string]func(context.Context) bool{
		"Renew": func(ctx context.Context) bool {
			if lk.session == nil {
				return notHeld(lk.Renew(ctx))
			}
			_, err := lk.session.Renew(ctx)
			return notHeld(err)
		},
	}
	if d, ok := lk.d.(driver.BatchRenewer); ok && lk.session == nil {
		calls["RenewAll"] = func(ctx context.Context) bool {
			return slices.ContainsFunc(d.RenewAll(ctx, []driver.Lock{lk.Lock}), notHeld)
		}
	}
	if m, ok := lk.Lock.(driver.Marker); ok {
		calls["Mark"] = func(ctx context.Context) bool { return notHeld(m.Mark(ctx, markKeep)) }
		calls["Marked"] = func(ctx context.Context) bool {
			done, err := m.Marked(ctx)
			return !done && err == nil || notHeld(err)
		}
	}
	if d, ok := lk.d.(driver.Inspector); ok {
		calls["Inspect"] = func(ctx context.Context) bool {
			info, err := d.Inspect(ctx, lk.name)
			return info.Number == 0 && err == nil
		}
	}
	if d, ok := lk.d.(driver.Sharer); ok {
		calls["Holders"] = func(ctx context.Context) bool {
			holders, err := d.Holders(ctx, lk.name)
			return len(holders) == 0 && err == nil
		}
	}
	return calls
}
