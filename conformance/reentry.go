package conformance

import (
	"context"
	"errors"
	"time"

	"example.com/distlock"
)

func reentry() []Case {
	return []Case{
		{
			Name: "reentry/deadlock",
			Rule: "If Lock or TryLock is called with the Context of the same lock, it returns at once. The error matches ErrDeadlock and ErrHeld.",
			run: func(e *env) {
				l, name := e.locker(), e.name("x")
				lk := e.take(l, name)
				ctx, cancel := context.WithTimeout(lk.Context(e.ctx), waitTimeout)
				defer cancel()
				_, err := l.Lock(ctx, name)
				e.wantErr("Lock with the Context of the held lock", err, distlock.ErrDeadlock, distlock.ErrHeld)
				_, err = l.TryLock(ctx, name)
				e.wantErr("TryLock with the Context of the held lock", err, distlock.ErrDeadlock, distlock.ErrHeld)
				e.held(lk)
				e.unlock(lk)
			},
		},
		{
			Name: "reentry/counted",
			Rule: "With Reentrant, the holder gets a second handle on the lock, with the same token. Only the last Unlock releases the lock.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				first := e.take(a, name)
				second, err := a.Lock(first.Context(e.ctx), name, distlock.Reentrant())
				if err != nil {
					e.Fatalf("Lock with Reentrant: %v", err)
				}
				third, err := a.TryLock(second.Context(e.ctx), name, distlock.Reentrant())
				if err != nil {
					e.Fatalf("TryLock with Reentrant: %v", err)
				}
				if first.Token() != second.Token() || first.Token() != third.Token() {
					e.Errorf("tokens %d, %d, %d of one lock differ", first.Token(), second.Token(), third.Token())
				}
				e.unlock(third)
				e.refused(b, name)
				e.unlock(first) // the order does not matter
				e.refused(b, name)
				e.held(second)
				e.unlock(second)
				e.unlock(e.take(b, name))
			},
		},
		{
			Name: "reentry/handles-are-counted-once",
			Rule: "Each handle counts once: a second Unlock of the same handle returns ErrNotHeld and does not affect the other handles.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				first := e.take(a, name)
				second, err := a.Lock(first.Context(e.ctx), name, distlock.Reentrant())
				if err != nil {
					e.Fatalf("Lock with Reentrant: %v", err)
				}
				e.unlock(second)
				e.wantErr("second Unlock of one handle", second.Unlock(), distlock.ErrNotHeld)
				e.held(first)
				e.refused(b, name)
				e.unlock(first)
				e.wantErr("second Unlock of the other handle", first.Unlock(), distlock.ErrNotHeld)
			},
		},
		{
			Name: "reentry/first-time",
			Rule: "If the ctx carries no lock, Reentrant has no effect.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				lk := e.take(a, name, distlock.Reentrant())
				e.refused(b, name)
				_, err := e.try(e.ctx, a, name, distlock.Reentrant())
				e.wantErr("TryLock with another ctx", err, distlock.ErrHeld)
				if errors.Is(err, distlock.ErrDeadlock) {
					e.Errorf("TryLock with another ctx: %v, but this ctx carries no lock", err)
				}
				e.unlock(lk)
			},
		},
		{
			Name: "reentry/other-name",
			Rule: "The Context of a held lock can be used to acquire a second lock with another name. The Context of the second lock then carries both.",
			run: func(e *env) {
				l, x, y := e.locker(), e.name("x"), e.name("y")
				outer := e.take(l, x)
				ctx := outer.Context(e.ctx)
				inner, err := l.Lock(ctx, y)
				if err != nil {
					e.Fatalf("Lock with another name: %v", err)
				}
				for _, name := range []string{x, y} {
					_, err = l.TryLock(inner.Context(ctx), name)
					e.wantErr("TryLock with a Context that carries both locks", err, distlock.ErrDeadlock, distlock.ErrHeld)
				}
				e.unlock(inner)
				e.unlock(outer)
			},
		},
		{
			Name: "reentry/other-client",
			Rule: "Reentrant works only with the Client that holds the lock: on other Clients, TryLock returns ErrHeld.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				lk := e.take(a, name)
				_, err := e.try(lk.Context(e.ctx), b, name, distlock.Reentrant())
				e.wantErr("TryLock by another Client", err, distlock.ErrHeld)
				e.held(lk)
				e.unlock(lk)
			},
		},
		{
			Name: "reentry/after-unlock",
			Rule: "After Unlock, the Context no longer carries the lock. A call with this Context has to acquire the lock again.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				lk := e.take(a, name)
				ctx := context.WithoutCancel(lk.Context(e.ctx))
				e.unlock(lk)
				again, err := e.try(ctx, a, name, distlock.Reentrant())
				if err != nil {
					e.Fatalf("TryLock after Unlock: %v", err)
				}
				e.wantErr("second Unlock", lk.Unlock(), distlock.ErrNotHeld)
				e.refused(b, name)
				e.unlock(again)
				other := e.take(b, name)
				_, err = e.try(ctx, a, name, distlock.Reentrant())
				e.wantErr("TryLock with the Context of a released lock", err, distlock.ErrHeld)
				if errors.Is(err, distlock.ErrDeadlock) {
					e.Errorf("TryLock with the Context of a released lock: %v, but it no longer carries a lock", err)
				}
				e.unlock(other)
			},
		},
		{
			Name:  "reentry/loss",
			Rule:  "If a lock with several handles is lost, each handle reports the loss, and each Unlock returns ErrLost.",
			waits: true,
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				first := e.take(a, name, distlock.WithMaxHold(300*time.Millisecond))
				second, err := a.Lock(first.Context(e.ctx), name, distlock.Reentrant())
				if err != nil {
					e.unlessStalled().Fatalf("Lock with Reentrant: %v", err)
				}
				for _, lk := range []*distlock.Lock{first, second} {
					if le := e.lossOf(lk); le.Reason != distlock.ReasonMaxHold {
						e.Errorf("loss %+v, want Reason MaxHold", le)
					}
				}
				next := e.lock(b, name)
				e.wantErr("Unlock of the second handle", second.Unlock(), distlock.ErrLost)
				e.wantErr("Unlock of the first handle", first.Unlock(), distlock.ErrLost)
				e.held(next)
				e.refused(a, name)
			},
		},
		{
			Name: "reentry/do",
			Rule: "If Do is called inside Do for the same lock, it needs Reentrant and otherwise returns ErrDeadlock. In both cases, the outer Do keeps the lock.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				err := distlock.Do(e.ctx, a, name, func(ctx context.Context, outer *distlock.Lock) error {
					err := distlock.Do(ctx, a, name, func(_ context.Context, inner *distlock.Lock) error {
						if inner.Token() != outer.Token() {
							e.Errorf("token %d in the inner Do, %d in the outer Do", inner.Token(), outer.Token())
						}
						return nil
					}, distlock.Reentrant())
					if err != nil {
						e.Errorf("inner Do: %v", err)
					}
					e.held(outer)
					e.refused(b, name)
					return distlock.Do(ctx, a, name, func(context.Context, *distlock.Lock) error { return nil })
				})
				e.wantErr("Do inside Do without Reentrant", err, distlock.ErrDeadlock)
				e.unlock(e.take(b, name))
			},
		},
	}
}
