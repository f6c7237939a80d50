package conformance

import (
	"cmp"
	"errors"
	"math"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/optional"
)

func ttl() []Case {
	return []Case{
		{
			Name: "ttl/zero-and-negative",
			Rule: "If the TTL or the fixed lease is not positive, Lock and TryLock return ErrInvalid and acquire nothing.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				for _, d := range []time.Duration{0, -1, -time.Hour, math.MinInt64} {
					e.badTTL(a, name, d, distlock.ErrInvalid)
				}
				e.unlock(e.take(b, name))
			},
		},
		{
			Name:  "ttl/below-minimum",
			Rule:  "If the TTL is below the backend's MinTTL, Lock and TryLock return ErrInvalid.",
			needs: all(lockTTL, minTTL),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				for _, d := range []time.Duration{1, e.caps.MinTTL / 2, e.caps.MinTTL - 1} {
					e.badTTL(a, name, d, distlock.ErrInvalid)
				}
				e.unlock(e.take(b, name))
			},
		},
		{
			Name:  "ttl/beyond-maximum",
			Rule:  "If the TTL is above the backend's MaxTTL, Lock and TryLock return ErrInvalid.",
			needs: all(lockTTL, maxTTL),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				for _, d := range []time.Duration{e.caps.MaxTTL + 1, 2 * e.caps.MaxTTL, math.MaxInt64} {
					if d > e.caps.MaxTTL {
						e.badTTL(a, name, d, distlock.ErrInvalid)
					}
				}
				e.unlock(e.take(b, name))
			},
		},
		{
			Name:  "ttl/extremes",
			Rule:  "A very long TTL either works or is refused with ErrInvalid. With a quarantine, the lock is valid for no longer than that.",
			needs: all(lockTTL),
			run: func(e *env) {
				a, b := e.locker(), e.locker()
				least, most := e.holdersLimit()
				for _, d := range []time.Duration{
					24 * time.Hour, math.MaxInt32 * time.Millisecond, math.MaxInt32 * time.Second,
					math.MaxInt64 / 2, math.MaxInt64 - 1, math.MaxInt64,
				} {
					name := e.name(d.String())
					lk, err := e.try(e.ctx, a, name, distlock.WithTTL(d))
					if err != nil {
						e.wantErr("TTL "+d.String(), err, distlock.ErrInvalid)
						continue
					}
					e.held(lk)
					e.refused(b, name)
					if left := time.Until(lk.ValidUntil()); left < min(time.Hour, least/2) || left > most {
						e.Errorf("TTL %v: ValidUntil is %v", d, lk.ValidUntil())
					}
					e.unlock(lk)
				}
			},
		},
		{
			Name:  "ttl/per-lock",
			Rule:  "With LockTTL, each lock of a Client has the TTL that its call asked for.",
			needs: all(lockTTL),
			waits: true,
			run: func(e *env) {
				a, b := e.locker(), e.locker()
				limit, _ := e.holdersLimit()
				short := e.lock(a, e.name("short"), distlock.WithFixedLease(e.ttl))
				long := e.lock(a, e.name("long"))
				if short.ValidUntil().After(time.Now().Add(e.ttl)) {
					e.Errorf("a lease of %v is valid for %v from now", e.ttl, time.Until(short.ValidUntil()))
				}
				if d := time.Until(long.ValidUntil()); d < min(e.long, limit)/2 {
					e.Errorf("a TTL of %v is valid for %v from now", e.long, d)
				}
				e.lock(b, short.Name())
				e.lost(short)
				e.held(long)
				e.refused(b, long.Name())
			},
		},
		{
			Name:  "ttl/per-client",
			Rule:  "Without LockTTL, a call returns ErrUnsupported if it asks for a different TTL than the Client's.",
			needs: all(not(lockTTL)),
			run: func(e *env) {
				l, name := e.locker(), e.name("x")
				e.badTTL(l, name, e.long+time.Second, distlock.ErrUnsupported)
				e.unlock(e.take(l, name, distlock.WithTTL(e.long)))
			},
		},
		{
			Name:  "ttl/not-carried-over",
			Rule:  "A TTL that is set for one call does not affect the next call.",
			needs: all(lockTTL),
			run: func(e *env) {
				l, name := e.locker(), e.name("x")
				e.dependOn(e.ttl)
				e.unlock(e.take(l, name, distlock.WithTTL(e.ttl)))
				lk := e.take(l, name)
				if d := time.Until(lk.ValidUntil()); d <= e.ttl || d > e.long {
					e.Errorf("valid for %v from now, want the Client's TTL of %v", d, e.long)
				}
				e.unlock(lk)
				lk = e.take(l, name, distlock.WithTTL(2*e.ttl))
				if d := time.Until(lk.ValidUntil()); d > 2*e.ttl+e.caps.TTLQuantum {
					e.Errorf("valid for %v from now, want at most the call's TTL of %v", d, 2*e.ttl)
				}
				e.unlock(lk)
			},
		},
		{
			Name: "ttl/valid-until",
			Rule: "ValidUntil of a held lock is in the future, by at most the TTL minus the safety margin.",
			run: func(e *env) {
				margin := e.long / 10
				lk := e.take(e.locker(distlock.WithSafetyMargin(margin)), e.name("x"))
				d := time.Until(lk.ValidUntil())
				if d <= 0 {
					e.Errorf("ValidUntil is %v ago while the lock is held", -d)
				}
				if most := roundUp(e.long, e.caps.TTLQuantum) - margin; d > most {
					e.Errorf("valid for %v from now, want at most the TTL of %v minus the margin of %v", d, e.long, margin)
				}
				e.held(lk)
				e.unlock(lk)
				if lk.ValidUntil().After(time.Now()) {
					e.Error("ValidUntil is in the future after Unlock")
				}
			},
		},
		{
			Name: "ttl/renew",
			Rule: "Renew moves ValidUntil forward, never back.",
			run: func(e *env) {
				lk := e.take(e.locker(), e.name("x"))
				first := lk.ValidUntil()
				last := first
				e.eventually("renewals move ValidUntil forward", func() bool {
					if err := lk.Renew(e.ctx); err != nil {
						e.unlessStalled().Fatalf("Renew: %v", err)
					}
					now := lk.ValidUntil()
					if now.Before(last) {
						e.Fatalf("a renewal moved ValidUntil back by %v", last.Sub(now))
					}
					last = now
					return last.After(first)
				})
				e.held(lk)
			},
		},
		{
			Name:  "ttl/fixed-lease-renewed-by-hand",
			Rule:  "Renew extends a fixed lease by its full length.",
			waits: true,
			run: func(e *env) {
				e.tolerate(e.renewTTL()/8, e.renewTTL())
				d := e.renewTTL()
				a, b, name := e.open(d, nil), e.locker(), e.name("x")
				before := time.Now()
				lk := e.lock(a, name, distlock.WithFixedLease(d))
				e.sleep(d/2, "half of the lease passes before the renewal")
				if err := lk.Renew(e.ctx); err != nil {
					e.unlessStalled().Fatalf("renew: %v", err)
				}
				until := lk.ValidUntil()
				e.lock(b, name)
				now := time.Now()
				if now.Before(until) {
					e.Errorf("two holders at once: a rival got the lock %v before the holder's ValidUntil()", until.Sub(now))
				}
				if held := now.Sub(before); held < d+d/4 {
					e.unlessStalled().Fatalf("another Client got the lock after %v, although the lease of %v was renewed halfway", held, d)
				}
				e.lost(lk)
			},
		},
		{
			Name:  "ttl/lasts",
			Rule:  "A lease lasts at least as long as the caller asked for: until then, nobody else can acquire the lock.",
			waits: true,
			run: func(e *env) {
				d := e.ttl + e.ttl/4 + 1 // not a multiple of TTLQuantum
				if !e.caps.LockTTL {
					d = e.ttl
				}
				a, b, name := e.open(d, nil), e.locker(), e.name("x")
				before := time.Now()
				lk := e.lock(a, name, distlock.WithFixedLease(d))
				until := lk.ValidUntil()
				e.lock(b, name)
				now := time.Now()
				if now.Before(until) {
					e.Errorf("two holders at once: a rival got the lock %v before the holder's ValidUntil()", until.Sub(now))
				}
				// If a session carries the lock, distlock ends the lease at the deadline of
				// the holder. That is earlier than the TTL by the safety margin of
				// TTL/10 + 2 ms.
				if held := now.Sub(before); held < d-d/10-3*time.Millisecond {
					e.unlessStalled().Errorf("another Client got the lock after %v, although the lease is %v", held, d)
				}
			},
		},
		{
			Name:  "ttl/killed-process",
			Rule:  "The locks of a killed process are free after about one TTL.",
			needs: all(spawns),
			waits: true,
			run: func(e *env) {
				p := e.spawn(e.ttl)
				names := []string{e.name("a"), e.name("b"), e.name("c")}
				for _, name := range names {
					p.lock(name)
				}
				p.kill()
				b := e.locker()
				for _, name := range names {
					e.unlock(e.lock(b, name))
				}
			},
		},
	}
}

// badTTL checks that Lock and TryLock return want if d is the TTL or the fixed lease.
func (e *env) badTTL(l distlock.Locker, name string, d time.Duration, want error) {
	e.Helper()
	ctx, cancel := e.withTimeout()
	defer cancel()
	opts := []distlock.LockOption{distlock.WithTTL(d)}
	// With SharedSession, distlock measures fixed leases itself, so any positive one is
	// valid.
	if d <= 0 || errors.Is(want, distlock.ErrInvalid) && !e.caps.SharedSession {
		opts = append(opts, distlock.WithFixedLease(d))
	}
	for i, opt := range opts {
		if lk, err := l.Lock(ctx, name, opt); !errors.Is(err, want) {
			e.Errorf("Lock with option %d of %v: %v, want an error that matches %q", i, d, err, want)
			_ = lk.Unlock()
		}
		if lk, err := l.TryLock(ctx, name, opt); !errors.Is(err, want) {
			e.Errorf("TryLock with option %d of %v: %v, want an error that matches %q", i, d, err, want)
			_ = lk.Unlock()
		}
	}
}

func roundUp(d, quantum time.Duration) time.Duration {
	if quantum <= 0 || d%quantum == 0 {
		return d
	}
	return d - d%quantum + quantum
}

// holdersLimit returns the bounds for how long a holder may go on without a confirmation, whatever its TTL. They differ
// if the Harness does not show its driver, which may then have the default quarantine.
func (e *env) holdersLimit() (least, most time.Duration) {
	e.Helper()
	opener, ok := e.h.(DriverOpener)
	if !ok {
		return quarantine.Default, math.MaxInt64
	}
	d := opener.OpenDriver(e.unlessStalled())
	defer d.Close(e.ctx)
	limit := cmp.Or(optional.QuarantineOf(d).Length, math.MaxInt64)
	return limit, limit
}
