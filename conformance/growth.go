package conformance

import (
	"context"
	"fmt"
	"sync"
	"time"

	"example.com/distlock"
)

const (
	// namesPerUse is how many names the case uses in each way. So a leak in any of them leaves at least as many keys.
	namesPerUse = 20

	// spareKeys allows for a few requests that have failed.
	spareKeys = namesPerUse / 2
)

// A dirKeeper is a Counter whose servers may be set to keep the empty directory of each name.
type dirKeeper interface {
	// excuseEmptyDirs returns how many such directories the last count included, and tells the user of them.
	excuseEmptyDirs(waited time.Duration) int
}

func growth() []Case {
	return []Case{{
		Name: "names/bounded-growth",
		Rule: "Apart from marks, the keys or nodes at the server do not grow with the names that were used: " +
			"not for released locks of any kind, refused calls of TryLock, or waiters that gave up.",
		needs: all(counts),
		waits: true,
		run: func(e *env) {
			// The end of a session would remove what has leaked into it. These locks keep the sessions in use.
			a, b := e.locker(), e.locker()
			ofA, ofB := e.take(a, e.name("a")), e.take(b, e.name("b"))
			before := e.countKeys()
			if before < 2 {
				e.held(ofA)
				e.held(ofB)
				e.Fatalf("Count returns %d while two locks are held", before)
			}
			used := e.useNames(a, b)

			// A tombstone may last for the long TTL, and ZooKeeper looks for empty directories once a minute.
			patience := e.stretch(3 * waitTimeout)
			after := e.countDownTo(before+spareKeys, patience)
			if h, ok := e.h.(dirKeeper); ok && after > before+spareKeys {
				after -= h.excuseEmptyDirs(patience)
			}
			if after > before+spareKeys {
				e.Fatalf("%v after %d names have come and gone, the server has %d keys or nodes; before, it had %d", patience, used, after, before)
			}
			e.held(ofA)
			e.held(ofB)
		},
	}}
}

// useNames lets b ask for each kind of lock with each outcome, and returns how many names that took. Each
// name is used once, so that no later use can clean up after an earlier one.
func (e *env) useNames(a, b *distlock.Client) (used int) {
	e.Helper()
	kinds := []distlock.LockOption{distlock.WithLimit(1)}
	if e.shared = e.caps.Sharing; e.shared {
		kinds = append(kinds, distlock.Shared(), distlock.WithLimit(2))
	}
	uses := []func(name string, kind distlock.LockOption){
		func(name string, kind distlock.LockOption) { // the lock is free
			e.unlock(e.take(b, name, kind))
		},
		func(name string, kind distlock.LockOption) { // it is refused
			lk := e.take(a, name)
			e.refused(b, name, kind)
			e.unlock(lk)
		},
		func(name string, kind distlock.LockOption) { // it gives up
			lk := e.take(a, name)
			waiter := e.wait(e.ctx, b, name, kind)
			waiter.cancel()
			e.wantErr("Lock that was canceled", waiter.failed(), context.Canceled)
			e.unlock(lk)
		},
		func(name string, kind distlock.LockOption) { // it is served, and so is a second call beside it or after it
			lk := e.take(a, name)
			waiter := e.wait(e.ctx, b, name, kind)
			e.unlock(lk)
			lk = waiter.got()
			next := e.arrive(e.ctx, a, name, kind)
			e.unlock(lk)
			e.unlock(next.got())
		},
	}
	for _, kind := range kinds {
		for _, use := range uses {
			var wg sync.WaitGroup
			for range namesPerUse {
				used++
				name := e.name(fmt.Sprint(used))
				wg.Go(func() { use(name, kind) })
			}
			wg.Wait()
			e.endIfFailed()
		}
	}
	return used
}

func (e *env) countKeys() int {
	e.Helper()
	return e.h.(Counter).Count(e.unlessStalled())
}

// countDownTo counts until the result is at most want, or patience is over. It returns the last result.
func (e *env) countDownTo(want int, patience time.Duration) int {
	e.Helper()
	for end := time.Now().Add(patience); ; {
		began := time.Now()
		n := e.countKeys()
		if n <= want || !began.Before(end) {
			return n
		}
		// A count may visit all keys of a server that is in production, so leave it alone most of the time.
		pause := max(e.ttl/2, 10*time.Since(began))
		e.sleep(min(pause, time.Until(end)), "the server removes what is no longer needed")
	}
}
