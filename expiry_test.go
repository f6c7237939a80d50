package distlock_test

import (
	"context"
	"testing"
	"time"

	"example.com/distlock"
)

func TestUnlockAfterExpiryIsNotErrHeld(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		alone, followed := e.lock(l, "alone", distlock.WithFixedLease(ttl)), e.lock(l, "followed", distlock.WithFixedLease(ttl))
		next := e.lock(e.locker("b"), "followed")
		for _, lk := range []*distlock.Lock{alone, followed} {
			err := lk.Unlock()
			e.is(err, distlock.ErrNotHeld, distlock.ErrLost)
			e.isNot(err, distlock.ErrHeld)
		}
		e.neverLost(next, 2*ttl)
	})
}

func TestFailedUnlockFreesTheNameInItsClient(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		for how, expire := range map[string]func(name string){
			"noticed":   func(string) { time.Sleep(ttl) },
			"unnoticed": func(name string) { e.s.Expire(name) },
		} {
			first := e.lock(l, how, distlock.WithFixedLease(ttl))
			ctx, cancel := context.WithTimeout(bg, ttl+soon)
			waits := e.lockInBackground(ctx, l, how)
			expire(how)
			e.is(first.Unlock(), distlock.ErrLost)
			r := <-waits
			cancel()
			e.is(r.err, nil)
			e.unlock(r.lk)
			lk, err := l.TryLock(bg, how)
			e.is(err, nil)
			e.unlock(lk)
		}
	})
}

func TestContextOfLostLockCarriesNoLock(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		for _, opts := range [][]distlock.LockOption{nil, {distlock.Reentrant()}} {
			first := e.lock(l, "n")
			ctx := context.WithoutCancel(first.Context(bg))
			e.s.Expire("n")
			e.lost(first, ttl, distlock.ReasonRevoked)
			again, err := l.Lock(ctx, "n", opts...)
			e.is(err, nil)
			e.held(again)
			if again.Token() <= first.Token() {
				e.Errorf("tokens out of order: %v after %v", again.Token(), first.Token())
			}
			e.is(first.Renew(bg), distlock.ErrLost)
			e.unlock(again)
		}
	})
}
