package conformance

import (
	"errors"
	"strings"
	"time"

	"example.com/distlock"
)

func inspection() []Case {
	return []Case{
		{
			Name:  "inspect/holder",
			Rule:  "Inspect returns the token and metadata of the holder, the time at which it asked for the lock, and perhaps that of its expiry. For a free lock, it returns the zero Info.",
			needs: all(inspects),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				if info := e.inspect(b, name); info != (distlock.Info{}) {
					e.Errorf("Inspect of a free lock: %+v", info)
				}
				before := time.Now()
				lk := e.take(a, name, distlock.WithMetadata("the holder, größer 7"))
				info := e.inspect(b, name)
				requested, expires := info.Requested, info.Expires
				info.Requested, info.Expires = time.Time{}, time.Time{}
				if want := (distlock.Info{Held: true, Token: lk.Token(), Metadata: "the holder, größer 7"}); info != want {
					e.Errorf("Inspect of a held lock: %+v, want %+v", info, want)
				}
				if clocks := time.Minute; requested.Before(before.Add(-clocks)) || requested.After(time.Now().Add(clocks)) {
					e.Errorf("Requested is %v, want about %v", requested, before)
				}
				e.wantExpiry(expires, before)
				e.unlock(lk)
				if info := e.inspect(b, name); info != (distlock.Info{}) {
					e.Errorf("Inspect of a released lock: %+v", info)
				}
			},
		},
		{
			Name:  "inspect/refusal-names-the-holder",
			Rule:  "If another Client holds the lock, TryLock returns an error that contains the holder's metadata.",
			needs: all(inspects),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				e.take(a, name, distlock.WithMetadata("web-7"))
				if _, err := e.try(e.ctx, b, name); !errors.Is(err, distlock.ErrHeld) || !strings.Contains(err.Error(), "web-7") {
					e.unlessTimedOut(err).Errorf(`TryLock of a held lock: %v, want ErrHeld with "web-7"`, err)
				}
			},
		},
		{
			Name:  "inspect/waiters",
			Rule:  "With FIFO, Inspect returns the number of waiters.",
			needs: all(inspects, fifo),
			run: func(e *env) {
				name := e.name("x")
				e.take(e.locker(), name)
				for _, l := range e.lockers(3) {
					e.wait(e.ctx, l, name)
				}
				if info := e.inspect(e.locker(), name); info.Waiters != 3 {
					e.Errorf("%d waiters, want 3", info.Waiters)
				}
			},
		},
		{
			Name:  "inspect/force-unlock",
			Rule:  "ForceUnlock gives the lock to the next waiter. The former holder learns that it has lost the lock, and does not affect the new holder.",
			needs: all(inspects),
			waits: true,
			run: func(e *env) {
				a, b, name := e.shortLocker(), e.locker(), e.name("x")
				lk := e.take(a, name)
				next := e.wait(e.ctx, b, name)
				e.forceUnlock(e.locker(), name, lk.Token())
				got := next.got()
				if le := e.lossOf(lk); le.Reason != distlock.ReasonRevoked {
					e.unlessStalled().Errorf("the former holder lost the lock with reason %v, want %v", le.Reason, distlock.ReasonRevoked)
				}
				e.follows(got, lk)
				e.sleep(e.ttl, "late requests of the former holder arrive")
				e.held(got)
				e.refused(a, name)
				e.unlock(got)
			},
		},
		{
			Name:  "inspect/force-unlock-of-fixed-lease",
			Rule:  "The holder of a fixed lease, shared or not, learns of a ForceUnlock after about a third of the lease at the latest. Its Client can then acquire the lock again. Other holders keep their leases until they expire.",
			needs: all(inspects),
			waits: true,
			run: func(e *env) {
				length := e.ttl // shorter than the session of e.locker, whose renewals would find the loss too late
				e.dependOn(length)
				a, b, name, fixed := e.locker(), e.locker(), e.name("x"), distlock.WithFixedLease(length)
				e.inspect(b, name) // connects before the leases begin
				removed, kept := []*distlock.Lock{e.take(a, name, fixed)}, []*distlock.Lock{e.take(a, e.name("kept"), fixed)}
				if e.caps.Sharing {
					e.shared = true
					removed = append(removed, e.take(a, e.name("shared"), fixed, distlock.Shared()))
					kept = append(kept, e.take(a, e.name("shared"), fixed, distlock.Shared()))
				}
				for _, lk := range removed {
					e.forceUnlock(b, lk.Name(), lk.Token())
				}
				forced := time.Now()
				for _, lk := range removed {
					if le := e.lossOf(lk); le.Reason != distlock.ReasonRevoked || le.At.Sub(forced) > length*2/3 {
						e.unlessStalled().Errorf("a lease of %v was lost %v after ForceUnlock with reason %v, want %v after a third of it", length, le.At.Sub(forced), le.Reason, distlock.ReasonRevoked)
					}
				}
				e.unlock(e.take(a, name))
				for _, lk := range kept {
					if le := e.lossOf(lk); le.Reason != distlock.ReasonExpired {
						e.unlessStalled().Errorf("lock %q was not removed, but lost with reason %v", lk.Name(), le.Reason)
					}
				}
			},
		},
		{
			Name: "inspect/detach",
			Rule: "A detached lock outlives its Client, until ForceUnlock with its token frees it for any Client. With an Extender, any Client can make it last longer, " +
				"but not after its end, and Inspect shows that end. With SharedSession and no Extender, Detach returns ErrUnsupported and keeps the lock.",
			needs: all(inspects),
			waits: true,
			run:   (*env).holds,
		},
		{
			Name:  "inspect/force-unlock-checks-the-token",
			Rule:  "ForceUnlock with the token of an earlier holder returns ErrNotHeld and does not affect the current holder.",
			needs: all(inspects),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				first := e.take(a, name)
				if err := a.ForceUnlock(e.ctx, name, 0); !errors.Is(err, distlock.ErrNotHeld) {
					e.Errorf("ForceUnlock with token 0: %v, want ErrNotHeld", err)
				}
				e.unlock(first)
				for range 2 { // first the lock is free, then it has another holder
					e.eventually("ForceUnlock returns ErrNotHeld", func() bool {
						err := b.ForceUnlock(e.ctx, name, first.Token())
						if err == nil {
							e.Fatal("ForceUnlock with an old token returned nil")
						}
						return errors.Is(err, distlock.ErrNotHeld)
					})
					if lk, err := b.TryLock(e.ctx, name); err == nil {
						e.acquired(lk)
					} else if !errors.Is(err, distlock.ErrHeld) {
						e.unlessTimedOut(err).Errorf("TryLock: %v", err)
					}
				}
				e.refused(a, name)
			},
		},
	}
}

// inspect calls Inspect, and retries after network errors.
func (e *env) inspect(l *distlock.Client, name string) (info distlock.Info) {
	e.Helper()
	e.eventually("Inspect succeeds", func() bool {
		var err error
		info, err = l.Inspect(e.ctx, name)
		return err == nil
	})
	return info
}

// forceUnlock calls ForceUnlock, and retries after network errors. A retry may return
// ErrNotHeld, since the failed request may have released the lock.
func (e *env) forceUnlock(l *distlock.Client, name string, token distlock.Token) {
	e.Helper()
	failed := false
	e.eventually("ForceUnlock releases the lock", func() bool {
		err := l.ForceUnlock(e.ctx, name, token)
		if errors.Is(err, distlock.ErrNotHeld) && !failed {
			e.unlessStalled().Fatalf("ForceUnlock of a held lock: %v", err)
		}
		failed = err != nil
		return err == nil || errors.Is(err, distlock.ErrNotHeld)
	})
}

// wantExpiry checks the Expires of a lock from e.locker, which was taken after the time began.
func (e *env) wantExpiry(expires, began time.Time) {
	e.Helper()
	if slack := e.long / 10; !expires.IsZero() && (expires.Before(began.Add(e.long-slack)) || time.Until(expires) > e.long+slack) {
		e.Errorf("Expires is %v, want zero or about %v", expires, began.Add(e.long))
	}
}

// alignExpiry gives got the Expires of want, if both are plausible for a lock from e.locker. Each read gives a slightly
// different time, and a renewal may have come between them.
func (e *env) alignExpiry(got *distlock.Info, want distlock.Info) {
	e.Helper()
	if e.wantExpiry(got.Expires, e.began); got.Expires.IsZero() == want.Expires.IsZero() {
		got.Expires = want.Expires
	}
}
