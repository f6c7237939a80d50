package conformance

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/exclusion"
)

func mutualExclusion() []Case {
	return []Case{
		{
			Name: "exclusion/one-holder",
			Rule: "While a Client holds the lock, TryLock returns ErrHeld on all other Clients and does not affect the holder.",
			run: func(e *env) {
				a, name := e.locker(), e.name("x")
				lk := e.take(a, name)
				for _, l := range e.lockers(3) {
					e.refused(l, name)
				}
				e.held(lk)
				e.unlock(lk)
			},
		},
		{
			Name: "exclusion/free-after-unlock",
			Rule: "After Unlock has returned nil, the next TryLock acquires the lock.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				for range 10 {
					e.unlock(e.take(a, name))
					e.unlock(e.take(b, name))
				}
			},
		},
		{
			Name: "exclusion/counter",
			Rule: "A lock never has two holders: a counter that is read and written under the lock loses no update.",
			run: func(e *env) {
				const contenders, rounds = 5, 8
				name := e.name("x")
				e.count(e.lockers(contenders), name, rounds)
			},
		},
		{
			Name: "exclusion/same-client",
			Rule: "Two goroutines of one Client cannot hold a lock at the same time either.",
			run: func(e *env) {
				const contenders, rounds = 8, 4
				l, name := e.locker(), e.name("x")
				lk := e.take(l, name)
				e.refused(l, name)
				e.unlock(lk)
				e.count(slices.Repeat([]*distlock.Client{l}, contenders), name, rounds)
			},
		},
		{
			Name: "exclusion/concurrent-trylock",
			Rule: "If many Clients call TryLock at the same moment, at most one acquires the lock. The others leave nothing at the server.",
			run: func(e *env) {
				const contenders = 8
				ls, name := e.lockers(contenders), e.name("x")
				var winners atomic.Int64
				var winner atomic.Pointer[distlock.Lock]
				begin := make(chan struct{})
				var wg sync.WaitGroup
				for _, l := range ls {
					wg.Go(func() {
						<-begin
						lk, err := l.TryLock(e.ctx, name)
						switch {
						case err == nil:
							winners.Add(1)
							winner.Store(lk)
						case !errors.Is(err, distlock.ErrHeld) && inContract(err):
							e.Errorf("TryLock: %v, want the lock or ErrHeld", err)
						}
					})
				}
				close(begin)
				wg.Wait()
				if n := winners.Load(); n > 1 {
					e.overlap(name, "%d of %d TryLocks got the lock", n, contenders)
				}
				if lk := winner.Load(); lk != nil {
					e.refused(e.locker(), name)
					e.unlock(lk)
				}
				e.unlock(e.lock(ls[0], name))
			},
		},
		{
			Name:  "exclusion/one-trylock-wins",
			Rule:  "If several Clients call TryLock for a free lock at the same moment, one acquires it in at least three of four races, also at unequal distances from the backend. If none does, none gets ErrHeld.",
			waits: true,
			run:   (*env).races,
		},
		{
			Name: "exclusion/many-names",
			Rule: "Locks with different names are independent, even if a Client holds many.",
			run: func(e *env) {
				const n = 20
				a, b := e.locker(), e.locker()
				var mine []*distlock.Lock
				for i := range n {
					mine = append(mine, e.take(a, e.name("mine"+strconv.Itoa(i))))
					e.take(b, e.name("other"+strconv.Itoa(i)))
				}
				for _, lk := range mine[:n/2] {
					e.unlock(lk)
				}
				for i, lk := range mine {
					if i < n/2 {
						e.take(b, lk.Name())
					} else {
						e.held(lk)
						e.refused(b, lk.Name())
					}
				}
			},
		},
		{
			Name:  "exclusion/processes",
			Rule:  "Two processes cannot hold a lock at the same time.",
			needs: all(spawns),
			run: func(e *env) {
				name := e.name("x")
				here, p, q := e.locker(), e.spawn(e.long), e.spawn(e.long)
				p.lock(name)
				e.refused(here, name)
				q.refused(name)
				if a := p.send("unlock", name, 0).answer(); a.Err != "" {
					e.unlessStalled().Fatalf("Unlock in a process: %s", a.Err)
				}
				lk := e.take(here, name)
				p.refused(name)
				e.held(lk)
			},
		},
		{
			Name: "exclusion/second-unlock-is-harmless",
			Rule: "A second Unlock does not release the lock of the next holder.",
			run: func(e *env) {
				a, b, c, name := e.locker(), e.locker(), e.locker(), e.name("x")
				first := e.take(a, name)
				e.unlock(first)
				second := e.take(b, name)
				e.wantErr("second Unlock of the first lock", first.Unlock(), distlock.ErrNotHeld)
				e.held(second)
				e.refused(c, name)
				e.refused(a, name)
			},
		},
		{
			Name:  "exclusion/stale-unlock-is-harmless",
			Rule:  "After the lease has expired, Unlock returns ErrLost and does not release the lock of the next holder.",
			waits: true,
			run: func(e *env) {
				a, b, c, name := e.shortLocker(), e.locker(), e.locker(), e.name("x")
				stale := e.lock(a, name, distlock.WithFixedLease(e.ttl))
				fresh := e.lock(b, name)
				e.wantErr("Unlock after the end of the lease", stale.Unlock(), distlock.ErrLost, distlock.ErrNotHeld)
				e.held(fresh)
				e.refused(c, name)
				e.refused(a, name)
			},
		},
		{
			Name:  "exclusion/late-release-is-harmless",
			Rule:  "If a release reaches the server late, it does not remove the lock of the next holder.",
			needs: all(partitions),
			waits: true,
			run: func(e *env) {
				a, b, c, name := e.shortLocker(distlock.WithReleaseTimeout(200*time.Millisecond)), e.locker(), e.locker(), e.name("x")
				stale := e.lock(a, name)
				p := e.start(e.ctx, b, name)
				heal := e.partition(a)
				e.lost(stale) // a now retries the release in the background
				fresh := p.got()
				heal()
				e.unlock(e.lock(a, e.name("other"))) // proves that a is connected again
				e.sleep(e.ttl, "the late release arrives")
				e.held(fresh)
				e.refused(c, name)
			},
		},
		{
			Name:  "exclusion/own-late-release-is-harmless",
			Rule:  "If a release reaches the server late, it does not remove the lock that the same Client has acquired again in the meantime.",
			needs: all(partitions),
			waits: true,
			run: func(e *env) {
				a, b, name := e.locker(distlock.WithReleaseTimeout(200*time.Millisecond)), e.locker(), e.name("x")
				first := e.lock(a, name)
				heal := e.partition(a)
				if err := first.Unlock(); err == nil {
					e.Error("Unlock without a backend returned nil")
				}
				heal()
				second := e.lock(a, name)
				e.sleep(time.Second, "the release of the first lock is repeated")
				e.held(second)
				e.refused(b, name)
				if err := second.Renew(e.ctx); err != nil {
					e.unlessStalled().Errorf("Renew of the new lock: %v", err)
				}
				e.unlock(second)
			},
		},
		{
			Name: "exclusion/cancelled-in-flight",
			Rule: "If Lock is cancelled just when the lock is granted, it either returns the lock or leaves nothing at the server.",
			run: func(e *env) {
				a, b, c, name := e.locker(), e.locker(), e.locker(), e.name("x")
				for range 15 {
					lk := e.lock(a, name)
					p := e.wait(e.ctx, b, name)
					after := time.Duration(rand.IntN(3000)) * time.Microsecond // backends differ in their speed
					timer := time.AfterFunc(after, p.cancel)
					e.unlock(lk)
					e.await(p.done, "Lock to end")
					timer.Stop()
					if p.err == nil {
						e.refused(c, name)
						e.held(p.lk)
						e.unlock(p.lk)
					} else {
						e.wantErr("cancelled Lock", p.err, context.Canceled)
					}
					e.unlock(e.lock(c, name)) // times out if something was left
				}
			},
		},
		{
			Name:  "exclusion/survives-restart",
			Rule:  "If the backend restarts without losing data, the holder keeps its lock.",
			needs: all(restarts),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				lk := e.take(a, name)
				e.h.(Restarter).Restart(e.unlessStalled())
				e.held(lk)
				e.eventually("TryLock of another Client returns ErrHeld", func() bool {
					got, err := e.try(e.ctx, b, name)
					if err == nil {
						e.overlap(name, "a rival got the held lock (token %d) after a restart", got.Token())
					}
					return errors.Is(err, distlock.ErrHeld)
				})
				e.held(lk)
				e.eventually("Unlock succeeds", func() bool { return lk.Unlock() == nil })
				e.unlock(e.lock(b, name))
			},
		},
	}
}

// count makes each Client acquire the lock several times and increment a counter while it
// holds the lock.
func (e *env) count(ls []*distlock.Client, name string, rounds int) {
	e.Helper()
	var c sharedCounter
	var wg sync.WaitGroup
	for _, l := range ls {
		wg.Go(func() {
			for range rounds {
				if err := c.increment(e, l, name); err != nil {
					e.unlessStalled().Errorf("contender failed: %v", err)
					return
				}
			}
		})
	}
	wg.Wait()
	if n := c.overlaps.Load(); n > 0 {
		if err := e.mayHaveExpired(name); err != nil {
			e.unlessStalled().Fatalf("holders overlapped %d times, but their leases may have expired: %v", n, err)
		}
		e.Errorf("two holders at once, %d times", n)
	}
	if got, want := c.value.Load(), c.updates.Load(); got != want {
		e.Errorf("lost update: the value counted under the lock is %d after %d updates", got, want)
	}
}

// sharedCounter is a counter that only the holder of a lock may change. It detects
// holders that overlap.
type sharedCounter struct {
	holders         exclusion.Holders
	overlaps, value atomic.Int64
	updates         atomic.Int64 // number of increments
}

// increment acquires the lock, adds 1 to the value and releases the lock.
func (c *sharedCounter) increment(e *env, l distlock.Locker, name string) error {
	ctx, cancel := context.WithTimeout(e.ctx, 2*waitTimeout)
	defer cancel()
	lk, err := l.Lock(ctx, name)
	if err != nil {
		return err
	}
	if c.holders.Enter() != nil {
		c.overlaps.Add(1)
	}
	v := c.value.Load()
	for range 50 { // give a second holder the time to appear
		runtime.Gosched()
	}
	c.value.Store(v + 1)
	c.updates.Add(1)
	c.holders.Leave()
	return e.release(lk)
}
