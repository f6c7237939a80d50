package distlock_test

import (
	"context"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/lib/memserver"
	"example.com/distlock/internal/test/coretest"
)

func TestDetachedLockEndsWithItsLease(t *testing.T) {
	coretest.Where(t, coretest.OwnTTL, func(e *env) {
		var events coretest.Events
		a, began := e.Locker("a", distlock.WithObserver(events.Observe)), time.Now()
		e.Is(distlock.Do(bg, a, "n", func(ctx context.Context, lk *distlock.Lock) error {
			e.Is(lk.Detach(), nil)
			e.Is(context.Cause(ctx), distlock.ErrReleased)
			e.Is(lk.Detach(), distlock.ErrNotHeld)
			e.Is(lk.Renew(bg), distlock.ErrNotHeld)
			e.NeverLost(lk, ttl/2)
			return nil
		}, distlock.WithFixedLease(ttl)), nil)
		if n, reads := a.Records(), e.Store.Requests(memserver.Inspect); n > 0 || reads > 0 {
			e.Errorf("the Client still has %d records, and has read the lock %d times", n, reads)
		}
		if all := events.All(); len(all) != 2 || all[1].Kind != distlock.EventReleased || all[1].Err != nil {
			e.Errorf("events %+v, want acquired and released", all)
		}
		e.Lock(a, "n")
		e.Took(began, ttl, ttl+2*time.Second)
	})
}

func TestDetachPassesTheTurnOn(t *testing.T) {
	coretest.Where(t, coretest.OwnTTL, func(e *env) {
		a := e.Locker("a", distlock.WithHandOff(time.Hour))
		lk := e.Lock(a, "n", distlock.WithFixedLease(time.Hour))
		next := e.LockInBackground(bg, a, "n", distlock.WithWait(time.Minute))
		e.Is(lk.Detach(), nil)
		if time.Sleep(ttl); len(next) > 0 {
			e.Fatalf("a waiter behind the detached lock has returned: %+v", <-next)
		}
		e.Is(e.Locker("b").ForceUnlock(bg, "n", lk.Token()), nil)
		e.Is((<-next).Err, nil)
	})
}

func TestRefusedDetachKeepsTheLock(t *testing.T) {
	coretest.Where(t, coretest.OwnTTL, func(e *env) {
		a, fixed := e.Locker("a"), distlock.WithFixedLease(ttl)
		outer := e.Lock(a, "re-entered", fixed)
		inner, err := a.Lock(outer.Context(bg), "re-entered", distlock.Reentrant())
		e.Is(err, nil)
		for _, lk := range []*distlock.Lock{
			outer, inner,
			e.Lock(a, "renewed"),
			e.Lock(a, "limited", fixed, distlock.WithMaxHold(time.Hour)),
			e.Lock(e.Locker("b", distlock.WithMaxHold(time.Hour)), "limited by its Client", fixed),
		} {
			e.Is(lk.Detach(), distlock.ErrInvalid)
			e.Held(lk)
		}
		e.Unlock(inner)
		e.Is(inner.Detach(), distlock.ErrNotHeld)
		e.Is(outer.Detach(), nil)
	})
}

func TestLostLockCannotBeDetached(t *testing.T) {
	coretest.Where(t, coretest.OwnTTL, func(e *env) {
		a := e.Locker("a")
		expired, closed := e.Lock(a, "expired", distlock.WithFixedLease(ttl)), e.Lock(a, "closed", distlock.WithFixedLease(time.Hour))
		time.Sleep(ttl)
		e.Is(expired.Detach(), distlock.ErrLost)
		e.Is(a.Close(), nil)
		e.Is(closed.Detach(), distlock.ErrLost)
		e.Is(new(distlock.Lock).Detach(), distlock.ErrNotHeld)
	})
}
