package lease_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/test/coretest"
)

// In these tests the quarantine is ttl, and the leases are much longer.
const long = 100 * ttl

var longLeases = map[string]distlock.LockOption{"renewed": distlock.WithTTL(long), "fixed": distlock.WithFixedLease(long)}

// eachLongLease runs f for a renewed and a fixed lease, on the kinds of backends where a lock has its own TTL.
func eachLongLease(t *testing.T, f func(e *env, lease distlock.LockOption)) {
	for name, lease := range longLeases {
		t.Run(name, func(t *testing.T) {
			coretest.Where(t, coretest.OwnTTL, func(e *env) {
				e.Kind.Quarantine = ttl
				f(e, lease)
			})
		})
	}
}

func namesQuarantine(err error) bool {
	return err != nil && strings.Contains(err.Error(), "quarantine=")
}

func TestLongLeaseEndsWithoutConfirmations(t *testing.T) {
	eachLongLease(t, func(e *env, lease distlock.LockOption) {
		l := e.Locker("a")
		e.Inject(memserver.Fault{Op: memserver.Acquire, Kind: memserver.SlowReply, Delay: ttl / 4})
		sent := time.Now()
		lk, err := l.TryLock(bg, "x", lease)
		e.Is(err, nil)
		heal := e.Store.Partition("a")
		lost := e.Lost(lk, ttl, distlock.ReasonExpired)
		e.Took(sent, ttl-margin, ttl-margin)
		if e.Is(lost, distlock.ErrUnavailable); !namesQuarantine(lost) {
			e.Errorf("the loss does not name the quarantine: %v", lost)
		}

		time.Sleep(long / 2)
		if e.Store.Inspect("x").Number == 0 {
			e.Error("the server has not kept the lock for its TTL")
		}
		heal()
		time.Sleep(10 * time.Second) // the longest pause of a cleanup, and its request
		e.Free()
	})
}

func TestLongLeaseLivesOnConfirmations(t *testing.T) {
	eachLongLease(t, func(e *env, lease distlock.LockOption) {
		lk := e.Lock(e.Locker("a"), "x", lease)
		e.NeverLost(lk, 30*ttl)
		if n := e.Store.Requests(memserver.Renew, memserver.Inspect); n < 89 || n > 101 {
			e.Errorf("%d confirmations, want 3 in each quarantine", n)
		}
		heal := e.Store.Partition("a")
		time.Sleep(ttl / 2)
		heal()
		e.NeverLost(lk, 2*ttl)
		e.Unlock(lk)
	})
}

func TestConfirmationCountsFromItsSend(t *testing.T) {
	eachLongLease(t, func(e *env, lease distlock.LockOption) {
		lk := e.Lock(e.Locker("a"), "x", lease)
		<-e.Inject(memserver.Fault{Kind: memserver.SlowReply, Delay: ttl / 5}).Reached()
		sent := time.Now()
		e.Inject(memserver.Fault{Kind: memserver.FailBefore, Times: -1})
		e.Is(e.Lost(lk, ttl, distlock.ReasonExpired), memserver.ErrInjected)
		e.Took(sent, ttl-margin, ttl-margin)
	})
}

func TestValidUntilOfALongLease(t *testing.T) {
	coretest.Each(t, func(e *env) {
		e.Kind.Quarantine = ttl
		lk := e.Lock(e.Locker("a", distlock.WithTTL(long)), "x")
		if left := time.Until(lk.ValidUntil()); left != ttl-margin {
			e.Errorf("valid for %v, want %v", left, ttl-margin)
		}
	})
}

func TestLongFixedLeaseKeepsItsEnd(t *testing.T) {
	coretest.Bubble(t, kind{Quarantine: ttl}, func(e *env) {
		const valid = long - long/10 - 2*time.Millisecond
		lk := e.Lock(e.Locker("a"), "x", longLeases["fixed"])
		end := time.Now().Add(valid)
		if e.NeverLost(lk, ttl); !lk.ValidUntil().Equal(end) {
			e.Errorf("valid until %v, want %v", lk.ValidUntil(), end)
		}
		e.NeverLost(lk, time.Until(end)-1)
		if lost := e.Lost(lk, 1, distlock.ReasonExpired); namesQuarantine(lost) || lost.Err != nil {
			e.Errorf("the end of the lease is reported as %v", lost)
		}
	})
}

func TestRenewConfirmsAFixedLease(t *testing.T) {
	coretest.Bubble(t, kind{Quarantine: ttl}, func(e *env) {
		lk := e.Lock(e.Locker("a"), "x", longLeases["fixed"])
		e.Inject(memserver.Fault{Op: memserver.Inspect, Kind: memserver.FailBefore, Times: -1})
		time.Sleep(ttl / 2)
		e.Is(lk.Renew(bg), nil)
		e.NeverLost(lk, ttl-margin-1)
		e.Lost(lk, 1, distlock.ReasonExpired)
	})
}

// An announcer is a driver whose fixed leases would need no reads without a quarantine.
type announcer struct {
	driver.Inspector
	holding *func() bool
}

func (announcer) AnnouncesLosses()                {}
func (announcer) Quarantine() quarantine.Policy   { return quarantine.Policy{Length: ttl} }
func (d announcer) OnHolding(holding func() bool) { *d.holding = holding }

func newAnnouncer(e *env, opts ...distlock.Option) (l *distlock.Client, holding func() bool) {
	l, err := distlock.New(announcer{e.Driver("a").(driver.Inspector), &holding}, opts...)
	e.Is(err, nil)
	return l, holding
}

func TestAnnouncerConfirmsItsLongFixedLeases(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		l, holding := newAnnouncer(e)
		defer l.Close()
		before := holding()
		lk := e.Lock(l, "x", longLeases["fixed"])
		e.NeverLost(lk, 3*ttl)
		during := holding()
		if e.Unlock(lk); before || !during || holding() {
			e.Errorf("holding reports %v, %v and %v before, during and after a hold", before, during, holding())
		}
	})
}

func TestHoldingLastsUntilTheFunctionReturns(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		l, holding := newAnnouncer(e)
		defer l.Close()
		for round := range 2 { // the second shows that the first has left no trace
			e.Is(distlock.Do(bg, l, "x", func(ctx context.Context, _ *distlock.Lock) error {
				e.Store.Expire("x")
				<-ctx.Done()
				if time.Sleep(ttl); !holding() {
					e.Errorf("round %d: a function that outlasts its lock does not count as a holder", round)
				}
				return nil
			}), distlock.ErrLost)
			if holding() {
				e.Errorf("round %d: the function counts after it has returned", round)
			}
			time.Sleep(long)
		}
	})
}

// A caller of Lock may stop its work without an Unlock.
func TestHoldingEndsWithoutUnlock(t *testing.T) {
	const margin = ttl / 4
	for reason, c := range map[distlock.Reason]struct {
		lose  func(*env)
		lasts time.Duration
	}{
		distlock.ReasonExpired: {func(e *env) { e.Store.Partition("a") }, margin},
		distlock.ReasonRevoked: {func(e *env) { e.Store.Expire("x") }, time.Second},
	} {
		coretest.Bubble(t, kind{}, func(e *env) {
			l, holding := newAnnouncer(e, distlock.WithSafetyMargin(margin))
			defer l.Close()
			lk := e.Lock(l, "x")
			c.lose(e)
			e.Lost(lk, ttl, reason)
			time.Sleep(c.lasts - time.Millisecond)
			before := holding()
			time.Sleep(2 * time.Millisecond)
			if after := holding(); !before || after {
				e.Errorf("%v: holding reports %v just before %v have passed, and %v just after", reason, before, c.lasts, after)
			}
		})
	}
}

func TestLossWithinTheQuarantineDoesNotNameIt(t *testing.T) {
	coretest.Bubble(t, kind{Quarantine: ttl}, func(e *env) {
		lk := e.Lock(e.Locker("a"), "x")
		e.Store.Partition("a")
		if lost := e.Lost(lk, ttl, distlock.ReasonExpired); namesQuarantine(lost) {
			e.Errorf("a longer quarantine alone would not help: %v", lost)
		}
	})
}

func TestMarginMustFitTheQuarantine(t *testing.T) {
	coretest.Bubble(t, kind{Quarantine: ttl}, func(e *env) {
		_, err := distlock.New(e.Driver("a"), distlock.WithTTL(long), distlock.WithSafetyMargin(ttl/3+1))
		if e.Is(err, distlock.ErrInvalid); !namesQuarantine(err) {
			e.Errorf("the error does not name the quarantine: %v", err)
		}
		lk := e.Lock(e.Locker("a", distlock.WithTTL(long), distlock.WithSafetyMargin(ttl/3)), "x")
		e.Store.Partition("a")
		e.NeverLost(lk, ttl-ttl/3-1)
		e.Lost(lk, 1, distlock.ReasonExpired)
	})
}

func TestTimeToStopFollowsTheLimit(t *testing.T) {
	coretest.Bubble(t, kind{Quarantine: ttl}, func(e *env) {
		lk := e.Lock(e.Locker("a", distlock.WithTTL(long), distlock.WithMaxHold(time.Second)), "x")
		<-lk.Context(bg).Done()
		synctest.Sleep(margin)
		e.Free()
	})
}
