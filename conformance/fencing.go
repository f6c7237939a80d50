package conformance

import (
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/exclusion"
)

func fencing() []Case {
	return []Case{
		{
			Name:  "fencing/tokens-grow",
			Rule:  "With Fencing, the tokens of a lock strictly increase from holder to holder, and none is 0.",
			needs: all(fences),
			run: func(e *env) {
				ls, name := e.lockers(3), e.name("x")
				var f fence
				for i := range 30 {
					lk := e.take(ls[i%len(ls)], name)
					f.next(e, lk.Token())
					e.unlock(lk)
				}
			},
		},
		{
			Name:  "fencing/tokens-grow-under-contention",
			Rule:  "With Fencing, the tokens of a lock increase from holder to holder even if many Clients contend for it.",
			needs: all(fences),
			run: func(e *env) {
				const contenders, rounds = 5, 6
				name := e.name("x")
				var f fence // its mutex only satisfies the race detector: the lock under test guards it
				var wg sync.WaitGroup
				for _, l := range e.lockers(contenders) {
					wg.Go(func() {
						for range rounds {
							ctx, cancel := e.withTimeout()
							lk, err := l.Lock(ctx, name)
							cancel()
							if err != nil {
								e.unlessStalled().Errorf("contender failed: %v", err)
								return
							}
							f.next(e, lk.Token())
							if err := e.release(lk); err != nil {
								e.unlessStalled().Errorf("Unlock: %v", err)
							}
						}
					})
				}
				wg.Wait()
			},
		},
		{
			Name:  "fencing/tokens-grow-under-trylock",
			Rule:  "With Fencing, tokens increase even if many Clients call TryLock and Unlock without a pause. So the server must not choose the number before the attempt has won the lock.",
			needs: all(fences),
			run:   (*env).raceForTokens,
		},
		{
			Name:  "fencing/token-is-constant",
			Rule:  "With Fencing, the token of a *Lock never changes, not even after a renewal, a loss or Unlock.",
			needs: all(fences),
			run: func(e *env) {
				lk := e.take(e.locker(), e.name("x"))
				tok := lk.Token()
				for range 3 {
					if err := lk.Renew(e.ctx); err != nil {
						e.unlessStalled().Fatalf("Renew: %v", err)
					}
					if lk.Token() != tok {
						e.Fatalf("token %d became %d after a renewal", tok, lk.Token())
					}
				}
				e.unlock(lk)
				if lk.Token() != tok {
					e.Errorf("token %d became %d after Unlock", tok, lk.Token())
				}
			},
		},
		{
			Name:  "fencing/grows-over-end-of-lease",
			Rule:  "With Fencing, the next token is larger even after a lease has expired.",
			needs: all(fences),
			waits: true,
			run: func(e *env) {
				a, b, name := e.shortLocker(), e.locker(), e.name("x")
				var f fence
				for range 2 {
					f.next(e, e.lock(a, name, distlock.WithFixedLease(e.ttl)).Token())
					lk := e.lock(b, name)
					f.next(e, lk.Token())
					e.unlock(lk)
				}
			},
		},
		{
			Name:  "fencing/grows-over-dropped-holders",
			Rule:  "With Fencing, the next token is larger even after the backend has taken the lock or the session away from a holder.",
			needs: all(fences, expires),
			run: func(e *env) {
				a, b, name := e.shortLocker(), e.locker(), e.name("x")
				var f fence
				for range 3 {
					lk := e.lock(a, name)
					f.next(e, lk.Token())
					e.expire(name)
					e.lost(lk)
					next := e.lock(b, name)
					f.next(e, next.Token())
					e.unlock(next)
				}
			},
		},
		{
			Name:  "fencing/grows-over-new-clients",
			Rule:  "With Fencing, the next token is larger even after all Clients that have used the lock are closed.",
			needs: all(fences),
			run: func(e *env) {
				name := e.name("x")
				var f fence
				for range 5 {
					l := e.locker()
					lk := e.take(l, name)
					f.next(e, lk.Token())
					e.unlock(lk)
					e.close(l)
				}
			},
		},
		{
			Name:  "fencing/grows-over-restart",
			Rule:  "With Fencing, the next token is larger even after the backend has restarted, if it has not lost its data.",
			needs: all(fences, restarts),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				var f fence
				for range 5 {
					lk := e.take(a, name)
					f.next(e, lk.Token())
					e.unlock(lk)
				}
				e.h.(Restarter).Restart(e.unlessStalled())
				lk := e.lock(b, name)
				f.next(e, lk.Token())
				e.unlock(lk)
			},
		},
		{
			Name:  "fencing/grows-over-failed-attempts",
			Rule:  "With Fencing, tokens increase even if attempts fail or are cancelled in between.",
			needs: all(fences),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				var f fence
				for range 5 {
					lk := e.lock(a, name)
					f.next(e, lk.Token())
					e.refused(b, name)
					p := e.wait(e.ctx, b, name)
					p.cancel()
					_ = p.failed()
					e.unlock(lk)
				}
			},
		},
		{
			Name:  "fencing/many-names",
			Rule:  "With Fencing, the tokens of each lock increase regardless of other locks.",
			needs: all(fences),
			run: func(e *env) {
				const n = 8
				a, b := e.locker(), e.locker()
				var fs [n]fence
				for round := range 3 {
					for i := range n {
						l := a
						if (round+i)%2 == 0 {
							l = b
						}
						lk := e.take(l, e.name(strconv.Itoa(i)))
						fs[i].next(e, lk.Token())
						e.unlock(lk)
					}
				}
			},
		},
		{
			Name:  "fencing/stale-write-refused",
			Rule:  "A holder that was paused until its lock had a new holder still sends its old token, so a store that remembers the highest token refuses the write.",
			needs: all(fences, pauses),
			waits: true,
			run: func(e *env) {
				name := e.name("x")
				b, p := e.locker(), e.spawn(e.ttl)
				first := p.lock(name).Token
				p.pause()
				var f fence
				f.next(e, e.lock(b, name).Token())
				p.resume()
				stale := p.send("state", name, 0).answer().Token // the process would send it with its write
				if stale != first {
					e.Errorf("token %d became %d after the loss", first, stale)
				}
				if stale > f.Highest() {
					e.Errorf("tokens out of order: the store accepts token %d of the former holder after token %d of the next holder", stale, f.Highest())
				}
			},
		},
		{
			Name:  "fencing/grows-over-killed-process",
			Rule:  "With Fencing, the next token is larger even after the holder's process was killed.",
			needs: all(fences, spawns),
			waits: true,
			run: func(e *env) {
				name := e.name("x")
				b, p := e.locker(), e.spawn(e.ttl)
				var f fence
				f.next(e, p.lock(name).Token)
				p.kill()
				f.next(e, e.lock(b, name).Token())
			},
		},
	}
}

// raceForTokens lets holders come and go while the requests of others are under way at the server.
// With Lock that hardly happens, since waiters pause between their requests.
func (e *env) raceForTokens() {
	const contenders, enough = 8, 200
	const attempts, longest = 400, 20 * time.Second // limits for servers that grant few, or are far away
	ls, name := e.lockers(contenders), e.name("x")
	var leases exclusion.Leases
	var grants atomic.Int32 // attempts prove little: while one holder is slow, all are refused
	hold := func(lk *distlock.Lock) {
		grants.Add(1)
		if err := leases.Acquired(lk); err != nil {
			e.Error(err)
		}
		leases.Releasing(lk)
		e.unlock(lk)
	}
	for _, l := range ls { // the first call of a Client is slow
		hold(e.lock(l, name))
	}
	end := time.Now().Add(longest)
	var wg sync.WaitGroup
	for _, l := range ls {
		wg.Go(func() {
			for n := 0; grants.Load() < enough && n < attempts && time.Now().Before(end) && !e.Failed(); n++ {
				if lk, err := l.TryLock(e.ctx, name); err == nil {
					hold(lk)
				}
				runtime.Gosched() // calls of a backend in memory never block, and would starve other cases
			}
		})
	}
	wg.Wait()
	hold(e.lock(ls[0], name))
}

// fence is a store that remembers the highest token.
type fence struct{ exclusion.Tokens }

// next checks that tok is larger than all earlier tokens.
func (f *fence) next(e *env, tok distlock.Token) {
	e.Helper()
	if tok == 0 {
		e.Error("a held lock has token 0")
	} else if err := f.Next(tok); err != nil {
		e.Error(err)
	}
}
