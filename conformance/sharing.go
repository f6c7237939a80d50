package conformance

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/exclusion"
)

func sharing() []Case {
	reader := distlock.Shared()
	return []Case{
		{
			Name:  "sharing/readers-and-writers",
			Rule:  "With Shared, readers hold a lock together, on one Client or on several. A writer waits for the last of them, and then holds the lock alone.",
			needs: all(shares),
			run: func(e *env) {
				a, b, c, name := e.locker(), e.locker(), e.locker(), e.name("x")
				readers := []*distlock.Lock{e.take(a, name, reader), e.take(b, name, reader), e.lock(a, name, reader)}
				e.refused(a, name)
				e.refused(c, name)
				writer := e.wait(e.ctx, c, name)
				e.unlock(readers[2])
				e.unlock(readers[0])
				e.renewed(readers[1])
				writer.mustWait("a reader holds the lock")
				e.unlock(readers[1])
				lk := writer.got()
				e.refused(a, name, reader)
				e.refused(c, name, reader)
				next := e.wait(e.ctx, a, name, reader)
				e.unlock(lk)
				e.unlock(next.got())
				e.take(b, name)
			},
		},
		{
			Name:  "sharing/any-release-admits",
			Rule:  "With WithLimit(n), a lock has room for n holders. When any of them leaves, one waiter enters. With Push, the server wakes it.",
			needs: all(shares),
			run: func(e *env) {
				const limit = 3
				a, b, name, seat := e.locker(), e.locker(), e.name("x"), distlock.WithLimit(limit)
				holders := []*distlock.Lock{e.take(a, name, seat), e.take(b, name, seat), e.take(a, name, seat)} // oldest first
				c := e.locker()
				replace := func(i int) (woken bool) {
					e.Helper()
					before := time.Now()
					p := e.wait(e.ctx, c, name, seat)
					e.unlock(holders[i])
					holders = append(slices.Delete(holders, i, i+1), p.got())
					e.refused(a, name, seat)
					return p.at.Sub(before) < beforeFirstPoll
				}
				replace(0) // it proves nothing about Push: a waiter also polls when its subscription begins
				for i := range limit {
					for round := 1; !replace(i) && e.caps.Push; round++ {
						if round == 5 { // on a slow machine some rounds may take too long
							e.unlessStalled().Fatalf("the release of holder %d of %d never woke the waiter", i+1, limit)
						}
					}
				}
			},
		},
		{
			Name:  "sharing/limit-under-contention",
			Rule:  "If many callers contend for a lock with WithLimit(n), it reaches n holders and never has more.",
			needs: all(shares),
			run: func(e *env) {
				const limit, clients, each, rounds = 3, 3, 2, 4
				ls, name := e.lockers(clients), e.name("x")
				holders := exclusion.Holders{Limit: limit}
				var wg sync.WaitGroup
				defer wg.Wait()
				crowded := make(chan struct{}) // the first holders stay until all others wait
				goOn := sync.OnceFunc(func() { close(crowded) })
				defer goOn()
				for _, l := range slices.Repeat(ls, each) {
					wg.Go(func() {
						for range rounds {
							err := e.do(l, name, func() {
								_ = holders.Enter() // the peak is checked below
								<-crowded
								time.Sleep(time.Millisecond) // give a surplus holder the time to appear
								holders.Leave()
							}, distlock.WithLimit(limit))
							if err != nil {
								e.unlessStalled().Errorf("contender failed: %v", err)
								return
							}
						}
					})
				}
				e.eventually("the lock has as many holders as its limit, and the others wait", func() bool {
					arrived := holders.Peak()
					for _, l := range ls {
						arrived += e.eventsOf(l).waitsFor(name)
					}
					return holders.Peak() >= limit && arrived >= clients*each
				})
				goOn()
				wg.Wait()
				if holders.Peak() > limit {
					e.overlap(name, "a lock with a limit of %d had %d holders", limit, holders.Peak())
				}
				e.take(ls[0], name)
			},
		},
		{
			Name:  "sharing/arrival-order",
			Rule:  "Readers do not overtake a waiting writer, not even with TryLock. When the writer gives up or unlocks, all readers up to the next writer enter together.",
			needs: all(shares),
			run: func(e *env) {
				a, b, c, d, name := e.locker(), e.locker(), e.locker(), e.locker(), e.name("x")
				first := e.take(a, name, reader)
				givesUp := e.wait(e.ctx, c, name)
				for _, l := range []*distlock.Client{a, b} {
					if _, err := e.try(e.ctx, l, name, reader); !errors.Is(err, distlock.ErrHeld) {
						e.unlessTimedOut(err).Fatalf("TryLock of a reader while a writer waits: %v, want an error that matches ErrHeld", err)
					}
				}
				second := e.arrive(e.ctx, b, name, reader)
				writer := e.wait(e.ctx, d, name)
				e.behindWriter(second)
				givesUp.cancel()
				_ = givesUp.failed()
				lk := second.got()
				var last []*pending
				for _, l := range []*distlock.Client{a, b, a, c} {
					last = append(last, e.arrive(e.ctx, l, name, reader))
				}
				e.unlock(first)
				e.behindWriter(last...)
				writer.mustWait("a reader holds the lock")
				e.unlock(lk)
				lk = writer.got()
				for _, p := range last {
					p.mustWait("a writer holds the lock")
				}
				e.unlock(lk)
				for _, p := range last {
					p.got()
				}
			},
		},
		{
			Name:  "sharing/other-limit",
			Rule:  "If others hold or wait for a lock with another limit, Lock and TryLock return ErrLimit and leave nothing at the server. Once the lock is free, any limit works.",
			needs: all(shares),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				two, three := distlock.WithLimit(2), distlock.WithLimit(3)
				for _, limits := range []struct{ held, asked distlock.LockOption }{{two, three}, {three, reader}, {reader, two}} {
					first := e.take(a, name, limits.held)
					for _, l := range []*distlock.Client{a, b} {
						_, err := e.try(e.ctx, l, name, limits.asked)
						e.wantErr("TryLock with another limit", err, distlock.ErrLimit)
						p := e.start(e.ctx, l, name, limits.asked)
						e.await(p.done, "Lock(%q) with another limit to return", name)
						e.wantErr("Lock with another limit", p.err, distlock.ErrLimit)
					}
					e.refused(b, name)
					second := e.take(b, name, limits.held) // a leftover would be ahead of it
					e.unlock(first)
					e.unlock(second)
				}
				e.take(b, name)
				e.wait(e.ctx, a, name, two)
				_, err := e.try(e.ctx, e.locker(), name, three)
				e.wantErr("TryLock with another limit than a waiter", err, distlock.ErrLimit)
			},
		},
		{
			Name:  "sharing/tokens",
			Rule:  "With Fencing, each sharer has its own token. It is larger than those of earlier exclusive holders, and smaller than those of later ones.",
			needs: all(shares, fences),
			run: func(e *env) {
				a, b, c, name := e.locker(), e.locker(), e.locker(), e.name("x")
				writer := e.take(c, name)
				for _, mode := range []distlock.LockOption{reader, distlock.WithLimit(3)} {
					first, second := e.wait(e.ctx, a, name, mode), e.wait(e.ctx, b, name, mode)
					e.unlock(writer)
					sharers := []*distlock.Lock{first.got(), second.got(), e.take(a, name, mode)}
					after := e.wait(e.ctx, c, name)
					seen := map[distlock.Token]bool{}
					for _, lk := range sharers {
						if seen[lk.Token()] {
							e.Errorf("two sharers have the token %d", lk.Token())
						}
						seen[lk.Token()] = true
						e.follows(lk, writer)
						e.unlock(lk)
					}
					writer = after.got()
					for _, lk := range sharers {
						e.follows(writer, lk)
					}
				}
			},
		},
		{
			Name:  "sharing/own-lease",
			Rule:  "Each sharer has its own lease. One that is cut off from the backend notices the loss before a waiter takes its place. The others keep the lock, whatever their TTL, and keep writers out.",
			needs: all(shares, partitions),
			waits: true,
			run: func(e *env) {
				seat, ttl := distlock.WithLimit(2), e.renewTTL()
				cut, rival := e.shortLocker(), e.locker()
				stay := []*distlock.Lock{
					e.lock(e.open(ttl, nil), e.name("renewed"), seat),
					e.lock(e.locker(), e.name("long"), seat), // no renewal repairs what the shorter TTL does
				}
				end := time.Now().Add(ttl * 5 / 2)
				var gone []*distlock.Lock
				var ps []*pending
				for _, lk := range stay {
					gone = append(gone, e.lock(cut, lk.Name(), seat))
					ps = append(ps, e.wait(e.ctx, rival, lk.Name(), seat))
				}
				heal := e.partition(cut)
				for i, p := range ps {
					next := p.got()
					if stay[i].Err() == nil && (gone[i].Err() == nil || gone[i].ValidUntil().After(p.at)) {
						e.Fatalf("two holders at once: a waiter took the place of a sharer of %q that had not noticed a loss", p.name)
					}
					e.lost(gone[i])
					e.unlock(next)
				}
				heal()
				for _, lk := range gone {
					e.wantErr("Unlock of a sharer whose lease has expired", e.release(lk), distlock.ErrLost)
				}
				e.sleep(time.Until(end), "the other sharers must keep the lock")
				for _, lk := range stay {
					if err := e.stillHeld(lk, rival); err != nil {
						e.unlessStalled().Fatalf("a sharer with a working connection: %v", err)
					}
					e.renewed(lk)
					e.unlock(lk)
					e.take(rival, lk.Name())
				}
			},
		},
		{
			Name:  "sharing/inspect",
			Rule:  "Inspect returns the number of sharers, their limit, and the sharer with the smallest token. Holders returns each sharer. ForceUnlock removes only the sharer with the given token, which learns of its loss.",
			needs: all(shares, inspects),
			waits: true,
			run: func(e *env) {
				a, b, name, seat := e.locker(), e.locker(), e.name("x"), distlock.WithLimit(2)
				first := e.take(a, name, seat, distlock.WithMetadata("first"))
				second := e.lock(e.open(e.renewTTL(), nil), name, seat, distlock.WithMetadata("second"))
				p := e.wait(e.ctx, b, name, seat, distlock.WithMetadata("third"))
				e.wantSharers(a, distlock.Info{Limit: 2, Waiters: 1}, map[*distlock.Lock]string{first: "first", second: "second"})
				e.forceUnlock(a, name, second.Token())
				third := p.got()
				if le := e.lossOf(second); le.Reason != distlock.ReasonRevoked {
					e.unlessStalled().Errorf("the sharer lost the lock with reason %v, want %v", le.Reason, distlock.ReasonRevoked)
				}
				e.renewed(first)
				e.wantSharers(a, distlock.Info{Limit: 2}, map[*distlock.Lock]string{first: "first", third: "third"})
				e.unlock(first)
				e.wantSharers(a, distlock.Info{Limit: 2}, map[*distlock.Lock]string{third: "third"})
				e.unlock(third)
				lk := e.take(b, name, reader, distlock.WithMetadata("reader"))
				e.wantSharers(a, distlock.Info{}, map[*distlock.Lock]string{lk: "reader"})
			},
		},
		{
			Name:  "sharing/list",
			Rule:  "Locks lists a shared lock once, with what Inspect returns for it.",
			needs: all(shares, lists),
			run: func(e *env) {
				a, b, name, seat := e.locker(), e.locker(), e.name("x"), distlock.WithLimit(2)
				e.take(a, name, seat)
				e.take(a, name, seat)
				e.wait(e.ctx, b, name, seat)
				got, want := collect(e, a.Locks, e.base), distlock.Entry{Name: name, Info: e.inspect(a, name)}
				if len(got) == 1 {
					e.alignExpiry(&got[0].Info, want.Info)
				}
				if len(got) != 1 || got[0] != want {
					e.Errorf("Locks lists %+v, want only %+v", got, want)
				}
			},
		},
		{
			Name:  "sharing/unsupported",
			Rule:  "Without Sharing, Shared and a limit above 1 fail with ErrUnsupported and acquire nothing. WithLimit(1) is an exclusive lock.",
			needs: all(not(shares)),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				for _, mode := range []distlock.LockOption{reader, distlock.WithLimit(2)} {
					_, err := a.TryLock(e.ctx, name, mode)
					e.wantErr("TryLock of a shared lock", err, distlock.ErrUnsupported)
					_, err = a.Lock(e.ctx, name, mode)
					e.wantErr("Lock of a shared lock", err, distlock.ErrUnsupported)
				}
				e.take(b, name, distlock.WithLimit(1))
				e.refused(a, name, distlock.WithLimit(1))
			},
		},
	}
}

// renewed checks that the backend renews lk.
func (e *env) renewed(lk *distlock.Lock) {
	e.Helper()
	if err := persist(e.ctx, func() error { return lk.Renew(e.ctx) }); err != nil {
		e.unlessStalled().Fatalf("Renew(%q) of a held lock: %v", lk.Name(), err)
	}
}

// do calls fn while it holds the lock. It may run in any goroutine.
func (e *env) do(l distlock.Locker, name string, fn func(), opts ...distlock.LockOption) error {
	ctx, cancel := e.withTimeout()
	defer cancel()
	lk, err := l.Lock(ctx, name, opts...)
	if err != nil {
		return err
	}
	e.acquired(lk)
	fn()
	return e.release(lk)
}

// behindWriter checks that readers have not overtaken a waiting writer. That would be unfair, but it
// would not break exclusion.
func (e *env) behindWriter(readers ...*pending) {
	e.Helper()
	for _, p := range readers {
		if isClosed(p.done) {
			e.Fatalf("Lock(%q) of a reader returned (%v), but a writer is ahead of it", p.name, p.err)
		}
	}
}

// wantSharers checks that Inspect and Holders describe these sharers, which are given with their metadata. want has
// the limit and the number of waiters.
func (e *env) wantSharers(l *distlock.Client, want distlock.Info, sharers map[*distlock.Lock]string) {
	e.Helper()
	first := slices.MinFunc(slices.Collect(maps.Keys(sharers)), func(x, y *distlock.Lock) int { return cmp.Compare(x.Token(), y.Token()) })
	got := e.inspect(l, first.Name())
	want.Held, want.Token, want.Metadata, want.Sharers = true, first.Token(), sharers[first], len(sharers)
	want.Requested, want.Expires = got.Requested, got.Expires
	if got != want {
		e.unlessStalled().Fatalf("Inspect of a shared lock: %+v, want %+v", got, want)
	}
	holders, err := l.Holders(e.ctx, first.Name())
	for i := range holders {
		holders[i].Expires = got.Expires // each read gives a slightly different time
	}
	if err != nil || len(holders) != len(sharers) || holders[0] != got {
		e.unlessStalled().Fatalf("Holders: %+v, %v; want %d, beginning with %+v", holders, err, len(sharers), got)
	}
	for lk, metadata := range sharers {
		if !slices.ContainsFunc(holders, func(h distlock.Info) bool { return h.Token == lk.Token() && h.Metadata == metadata }) {
			e.unlessStalled().Fatalf("Holders: %+v, without %q and its token %d", holders, metadata, lk.Token())
		}
	}
}
