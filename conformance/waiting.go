package conformance

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"example.com/distlock"
)

func waiting() []Case {
	return []Case{
		{
			Name: "waiting/served-after-unlock",
			Rule: "If another Client holds the lock, Lock waits. It acquires the lock soon after the holder's Unlock, not only when the TTL expires.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				lk := e.take(a, name)
				p := e.wait(e.ctx, b, name)
				p.mustWait("another Client holds the lock")
				e.held(lk)
				e.unlock(lk)
				e.unlock(p.got())
			},
		},
		{
			Name:  "waiting/pushed",
			Rule:  "With Push, the server wakes a waiter when the lock is released.",
			needs: all(pushes),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("n")
				// This round proves nothing: a waiter also polls when its subscription begins.
				e.woken(a, b, name)
				for range 8 { // on a slow machine some rounds may take too long
					if e.woken(a, b, name) {
						return
					}
				}
				e.unlessStalled().Error("the waiter was never woken by a release")
			},
		},
		{
			Name: "waiting/many",
			Rule: "If many callers wait for a lock, each of them gets it.",
			run: func(e *env) {
				const lockers, each = 5, 4
				name := e.name("x")
				lk := e.take(e.locker(), name)
				var ps []*pending
				for _, l := range e.lockers(lockers) {
					for range each {
						ps = append(ps, e.start(e.ctx, l, name))
					}
				}
				var wg sync.WaitGroup
				for _, p := range ps {
					wg.Go(func() {
						<-p.done
						if p.err != nil {
							e.Errorf("waiter failed: %v", p.err)
							return
						}
						if err := e.release(p.lk); err != nil {
							e.unlessStalled().Errorf("Unlock: %v", err)
						}
					})
				}
				e.unlock(lk)
				all := make(chan struct{})
				go func() { wg.Wait(); close(all) }()
				e.await(all, "all waiters to get the lock")
			},
		},
		{
			Name: "waiting/many-give-up",
			Rule: "If several callers of one Client wait for a lock that stays held, and give up together, each error matches ErrHeld.",
			run: func(e *env) {
				a, holder := e.locker(), e.locker()
				for round := range 10 {
					name := e.name(strconv.Itoa(round))
					e.take(holder, name)
					ctx, cancel := context.WithCancel(e.ctx)
					calls, began := make([]*pending, 5), time.Now()
					for i := range calls { // all begin before the first has a reply
						calls[i] = e.start(ctx, a, name)
					}
					e.eventually("all calls wait (EventWaiting)", func() bool {
						return e.eventsOf(a).count(name, distlock.EventWaiting) >= len(calls)
					})
					cancel()
					for _, p := range calls {
						if err := p.failed(); !errors.Is(err, distlock.ErrHeld) {
							e.unlessStalledSince(began, time.Second).Fatalf("Lock: %v, want ErrHeld", err) // a request may have timed out
						}
					}
				}
			},
		},
		{
			Name: "waiting/deadline",
			Rule: "If another Client holds the lock, Lock waits until the deadline of its ctx. The error matches ErrHeld and context.DeadlineExceeded, and names the backend and the lock.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				lk := e.take(a, name)
				err := e.untilHeld(300*time.Millisecond, func(ctx context.Context) error {
					got, err := b.Lock(ctx, name)
					if err == nil {
						e.overlap(name, "Lock acquired a held lock")
					}
					if got != nil {
						e.Errorf("Lock returned a non-nil *Lock with the error %v", err)
					}
					if ctx.Err() == nil {
						e.Errorf("Lock returned before its ctx was done: %v", err)
					}
					return err
				})
				e.wantErr("Lock after its deadline", err, distlock.ErrHeld, context.DeadlineExceeded)
				e.wantDetail(err, name)
				e.held(lk)
			},
		},
		{
			Name: "waiting/cancel",
			Rule: "Lock returns when its ctx is cancelled. The error matches context.Canceled.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				lk := e.take(a, name)
				p := e.wait(e.ctx, b, name)
				p.cancel()
				e.wantErr("cancelled Lock", p.failed(), context.Canceled)
				e.held(lk)
			},
		},
		{
			Name: "waiting/ended-ctx",
			Rule: "If the ctx is already done, Lock and TryLock acquire nothing, even if the lock is free.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				ctx, cancel := context.WithCancel(e.ctx)
				cancel()
				_, err := a.Lock(ctx, name)
				e.wantErr("Lock with an ended ctx", err, context.Canceled)
				_, err = a.TryLock(ctx, name)
				e.wantErr("TryLock with an ended ctx", err, context.Canceled)
				e.unlock(e.take(b, name))
			},
		},
		{
			Name: "waiting/free-name",
			Rule: "If the lock is free, the first attempt of Lock or TryLock acquires it.",
			run: func(e *env) {
				l, name := e.locker(), e.name("x")
				for range 30 {
					e.unlock(e.take(l, name))
					ctx, cancel := e.withTimeout()
					lk, err := l.Lock(ctx, name)
					cancel()
					if err != nil {
						e.unlessStalled().Fatalf("Lock failed, although the lock was free: %v", err)
					}
					e.unlock(lk)
				}
			},
		},
		{
			Name: "waiting/failed-try-leaves-nothing",
			Rule: "A TryLock that returns ErrHeld leaves nothing at the server: when the holder releases the lock, another Client gets it.",
			run: func(e *env) {
				a, b, c, name := e.locker(), e.locker(), e.locker(), e.name("x")
				for range 10 {
					lk := e.take(a, name)
					e.refused(b, name)
					e.unlock(lk)
					e.unlock(e.lock(c, name))
				}
			},
		},
		{
			Name: "waiting/cancelled-leaves-nothing",
			Rule: "A cancelled Lock leaves nothing at the server: when the holder releases the lock, another Client gets it.",
			run: func(e *env) {
				a, b, c, name := e.locker(), e.locker(), e.locker(), e.name("x")
				for range 3 {
					lk := e.take(a, name)
					for range 3 {
						p := e.wait(e.ctx, b, name)
						p.cancel()
						_ = p.failed()
					}
					e.unlock(lk)
					e.unlock(e.lock(c, name))
				}
			},
		},
		{
			Name: "waiting/one-cancelled",
			Rule: "If one of several waiters is cancelled, the others still get the lock.",
			run: func(e *env) {
				name := e.name("x")
				ls := e.lockers(4)
				lk := e.take(ls[0], name)
				first, middle, last := e.wait(e.ctx, ls[1], name), e.wait(e.ctx, ls[2], name), e.wait(e.ctx, ls[3], name)
				middle.cancel()
				e.wantErr("cancelled Lock", middle.failed(), context.Canceled)
				e.unlock(lk)
				// Without FIFO, either may be first. Both must get the lock.
				for _, p := range []*pending{first, last} {
					go func() {
						<-p.done
						_ = e.release(p.lk) // if Lock has failed, p.got reports it below
					}()
				}
				first.got()
				last.got()
			},
		},
		{
			Name:  "waiting/ctx-bounds-the-wait-only",
			Rule:  "The ctx of Lock limits only the wait: if it ends later, the lock stays held and is renewed.",
			waits: true,
			run: func(e *env) {
				e.staysHeld(func(l distlock.Locker, name string) (*distlock.Lock, error) {
					ctx, cancel := context.WithTimeout(e.ctx, waitTimeout)
					lk, err := l.Lock(ctx, name)
					cancel()
					return lk, err
				})
			},
		},
		{
			Name:  "waiting/lease-ends",
			Rule:  "When the holder's lease expires, a waiter gets the lock.",
			waits: true,
			run: func(e *env) {
				a, b, name := e.shortLocker(), e.locker(), e.name("x")
				lk := e.lock(a, name, distlock.WithFixedLease(e.ttl))
				next := e.lock(b, name)
				if lk.Err() == nil {
					e.Fatal("two holders at once: the next holder got the lock before the fixed lease had expired")
				}
				e.held(next)
			},
		},
		{
			Name:  "waiting/holder-killed",
			Rule:  "If the holder's process is killed, a waiter gets the lock, but not before the holder's ValidUntil.",
			needs: all(spawns),
			waits: true,
			run: func(e *env) {
				name := e.name("x")
				b, p := e.locker(), e.spawn(e.ttl)
				validUntil := p.lock(name).ValidUntil
				w := e.start(e.ctx, b, name)
				p.kill()
				w.got()
				if now := time.Now(); now.Before(validUntil) {
					e.Errorf("two holders at once: a rival got the lock %v before the killed holder's ValidUntil()", validUntil.Sub(now))
				}
			},
		},
		{
			Name:  "waiting/waiters-killed",
			Rule:  "If the processes of waiters are killed, they block the remaining waiters for at most one TTL in total.",
			needs: all(spawns),
			waits: true,
			run: func(e *env) {
				name := e.name("x")
				a, b := e.locker(), e.locker()
				lk := e.take(a, name)
				var dead []*process
				for range 5 {
					p := e.spawn(e.ttl)
					p.send("lock", name, 0).waits()
					dead = append(dead, p)
				}
				w := e.wait(e.ctx, b, name)
				for _, p := range dead {
					p.kill()
				}
				e.unlock(lk)
				released := time.Now()
				w.got()
				if took := w.at.Sub(released); took > 4*e.ttl { // a server may look for expired sessions only now and then
					e.unlessStalled().Errorf("%d killed waiters with a TTL of %v have blocked the next one for %v", len(dead), e.ttl, took)
				}
			},
		},
		{
			Name:  "waiting/outage",
			Rule:  "Lock retries after network errors: a waiter that was cut off for a while still gets the lock.",
			needs: all(partitions),
			waits: true,
			run: func(e *env) {
				a, b, name := e.locker(), e.shortLocker(), e.name("x")
				lk := e.take(a, name)
				p := e.wait(e.ctx, b, name)
				heal := e.partition(b)
				e.sleep(e.ttl, "the outage lasts longer than the waiter's TTL")
				e.unlock(lk)
				if isClosed(p.done) {
					e.Fatalf("Lock(%q) returned (%v) while its Client was cut off", name, p.err)
				}
				heal()
				p.got()
			},
		},
		{
			Name:  "waiting/unreachable",
			Rule:  "If the backend cannot be reached, Lock returns at the deadline of its ctx, and does not acquire the lock later.",
			needs: all(partitions),
			waits: true,
			run: func(e *env) {
				b, c, name := e.shortLocker(), e.locker(), e.name("x")
				e.unlock(e.lock(b, e.name("warm-up")))
				heal := e.partition(b)
				ctx, cancel := context.WithTimeout(e.ctx, 400*time.Millisecond)
				defer cancel()
				lk, err := b.Lock(ctx, name)
				if err == nil {
					e.Fatalf("Lock acquired a lock (token %d) although the backend cannot be reached", lk.Token())
				}
				e.wantErr("Lock without a backend", err, context.DeadlineExceeded)
				e.wantDetail(err, name)
				heal()
				e.unlock(e.lock(b, e.name("warm-up"))) // now late requests have arrived
				e.unlock(e.lock(c, name))
			},
		},
		{
			Name:  "waiting/after-idling",
			Rule:  "A Client still works after it was idle for several TTLs.",
			waits: true,
			run: func(e *env) {
				a, b, name := e.shortLocker(), e.locker(), e.name("x")
				e.unlock(e.lock(a, name))
				e.sleep(e.ttl*5/2, "the idle Client ends its sessions and subscriptions")
				lk := e.lock(a, name)
				e.refused(b, name)
				e.unlock(lk)
				e.unlock(e.take(b, name))
			},
		},
		{
			Name:  "waiting/through-restart",
			Rule:  "If the backend restarts without losing data, a waiter keeps waiting and gets the lock after the release.",
			needs: all(restarts),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				lk := e.take(a, name)
				p := e.wait(e.ctx, b, name)
				e.h.(Restarter).Restart(e.unlessStalled())
				p.mustWait("another Client holds the lock")
				e.eventually("Unlock succeeds", func() bool { return lk.Unlock() == nil })
				p.got()
			},
		},
		{
			Name: "waiting/churn",
			Rule: "Calls of Lock that are cancelled at any moment leave nothing at the server: afterwards the lock is free.",
			run: func(e *env) {
				const contenders, rounds = 4, 10
				ls, name := e.lockers(contenders), e.name("x")
				var wg sync.WaitGroup
				for i, l := range ls {
					wg.Go(func() {
						for n := range rounds {
							ctx, cancel := context.WithTimeout(e.ctx, time.Duration(1+(n*7+i*3)%20)*time.Millisecond)
							lk, err := l.Lock(ctx, name)
							cancel()
							if err == nil {
								err = e.release(lk)
							} else if errors.Is(err, context.DeadlineExceeded) {
								err = nil
							}
							if err != nil {
								e.unlessStalled().Errorf("contender %s, round %s: %v", strconv.Itoa(i), strconv.Itoa(n), err)
							}
						}
					})
				}
				wg.Wait()
				e.unlock(e.lock(e.locker(), name))
			},
		},
	}
}

// woken reports whether a release by a woke b. Waiters also poll once a second, since
// notifications can get lost. So woken returns true only if b was faster than that.
func (e *env) woken(a, b distlock.Locker, name string) bool {
	e.Helper()
	lk := e.take(a, name)
	before := time.Now()
	p := e.wait(e.ctx, b, name)
	e.unlock(lk)
	e.unlock(p.got())
	return p.at.Sub(before) < beforeFirstPoll
}

const beforeFirstPoll = 800 * time.Millisecond

// untilHeld calls f with a ctx that ends after d. f tries to acquire a held lock. On a
// slow machine, d may end before the server has replied that the lock is held. Then
// untilHeld calls f again with more time.
func (e *env) untilHeld(d time.Duration, f func(ctx context.Context) error) error {
	for {
		ctx, cancel := context.WithTimeout(e.ctx, d)
		err := f(ctx)
		cancel()
		if d *= 4; errors.Is(err, distlock.ErrHeld) || d > waitTimeout {
			return err
		}
	}
}

// wantDetail checks that err wraps a *distlock.Error with the names of the backend and
// the lock.
func (e *env) wantDetail(err error, name string) {
	e.Helper()
	de, ok := errors.AsType[*distlock.Error](err)
	if !ok {
		e.Fatalf("error %v (%T) does not wrap a *distlock.Error", err, err)
	}
	if de.Backend != e.caps.Backend || de.Name != name || de.Op == "" {
		e.Fatalf("error %#v: want Backend %q, Name %q and an Op", de, e.caps.Backend, name)
	}
}
