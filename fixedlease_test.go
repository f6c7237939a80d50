package distlock_test

import (
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/memserver"
)

// unannounced is a driver that never calls Request.Lost.
type unannounced struct{ driver.Inspector }

func (d unannounced) NewLock(r driver.Request) driver.Lock {
	r.Lost = nil
	return d.Inspector.NewLock(r)
}

func TestFixedLeaseNoticesForceUnlock(t *testing.T) {
	where(t, func(k kind) bool { return !k.OneTTL }, func(e *env) {
		inner := e.driver("a")
		var d driver.Driver = unannounced{inner.(driver.Inspector)}
		if opener, ok := inner.(sessionOpener); ok {
			d = struct {
				unannounced
				sessionOpener
			}{d.(unannounced), opener}
		}
		a, err := distlock.New(d)
		e.is(err, nil)
		defer a.Close()
		b := e.locker("b")
		for _, after := range []time.Duration{0, ttl / 3, ttl / 2} {
			lk := e.lock(a, "n", distlock.WithFixedLease(ttl), distlock.WithWait(soon))
			time.Sleep(after)
			e.is(lk.Renew(bg), nil)
			time.Sleep(after)
			e.is(b.ForceUnlock(bg, "n", lk.Token()), nil)
			next := e.lock(b, "n")
			e.lost(lk, ttl/3, distlock.ReasonRevoked)
			e.unlock(next)
		}
	})
}

func TestReadsNeitherEndNorExtendFixedLease(t *testing.T) {
	where(t, ownTTL, func(e *env) {
		e.inject(memserver.Fault{Op: memserver.Inspect, Kind: memserver.FailBefore, Err: driver.ErrNotHeld})
		e.inject(memserver.Fault{Op: memserver.Inspect, Kind: memserver.HangReply})
		began := time.Now()
		e.lost(e.lock(e.locker("a"), "n", distlock.WithFixedLease(ttl)), ttl, distlock.ReasonExpired)
		e.took(began, ttl-margin, ttl-margin)
		if reads, renewals := e.s.Requests(memserver.Inspect), e.s.Requests(memserver.Renew); reads < 3 || renewals > 0 {
			e.Errorf("%d reads and %d renewals, want a retry of both failed reads, and no renewal", reads, renewals)
		}
	})
}

func TestSharersWithFixedLeasesShareTheirReads(t *testing.T) {
	sharing(t, func(e *env) {
		l := e.sharer("a", distlock.WithTTL(2*ttl))
		e.lock(l, "renewed")
		var locks []*distlock.Lock
		for range 20 {
			locks = append(locks, e.lock(l, "n", distlock.Shared(), distlock.WithFixedLease(ttl)))
		}
		time.Sleep(ttl / 2)
		for _, lk := range locks {
			e.unlock(lk)
		}
		time.Sleep(ttl)
		if n := e.s.Requests(memserver.Inspect); n != 1 {
			e.Errorf("%d reads, want one for all, and none after Unlock", n)
		}
	})
}

func TestFixedLeaseIsWholeAfterAWait(t *testing.T) {
	where(t, ownTTL, func(e *env) {
		first := e.lock(e.locker("rival"), "n")
		time.AfterFunc(ttl/4, func() { e.unlock(first) })
		if left := time.Until(e.lock(e.locker("a"), "n", distlock.WithFixedLease(ttl)).ValidUntil()); left != ttl-margin {
			e.Errorf("the lock is valid for %v, want %v", left, ttl-margin)
		}
	})
}
