package conformance

import (
	"errors"
	"sync"

	"example.com/distlock"
)

func fairness() []Case {
	return []Case{
		{
			Name: "fairness/local-order",
			Rule: "Goroutines of one Client get a lock in the order in which they called Lock.",
			run: func(e *env) {
				const n = 6
				a, b, name := e.locker(), e.locker(), e.name("x")
				lk := e.take(a, name)
				var ps []*pending
				for range n {
					ps = append(ps, e.wait(e.ctx, b, name))
				}
				e.unlock(lk)
				e.servedInOrder(ps)
			},
		},
		{
			Name:  "fairness/arrival-order",
			Rule:  "With FIFO, different Clients get a lock in the order in which they called Lock.",
			needs: all(fifo),
			run: func(e *env) {
				const n = 8
				name := e.name("x")
				lk := e.take(e.locker(), name)
				var ps []*pending
				for _, l := range e.lockers(n) {
					ps = append(ps, e.wait(e.ctx, l, name))
				}
				e.unlock(lk)
				e.servedInOrder(ps)
			},
		},
		{
			Name:  "fairness/cancelled-waiters",
			Rule:  "With FIFO, a cancelled waiter does not change the order of the others.",
			needs: all(fifo),
			run: func(e *env) {
				const n = 7
				name := e.name("x")
				lk := e.take(e.locker(), name)
				var all, stay []*pending
				for i, l := range e.lockers(n) {
					p := e.wait(e.ctx, l, name)
					all = append(all, p)
					if i%2 == 1 {
						stay = append(stay, p)
					}
				}
				for i, p := range all {
					if i%2 == 0 {
						p.cancel()
						_ = p.failed()
					}
				}
				e.unlock(lk)
				e.servedInOrder(stay)
			},
		},
		{
			Name:  "fairness/last-holder-queues-again",
			Rule:  "With FIFO, a holder that calls Unlock and then Lock again comes after all current waiters.",
			needs: all(fifo),
			run: func(e *env) {
				name := e.name("x")
				ls := e.lockers(4)
				lk := e.take(ls[0], name)
				var ps []*pending
				for _, l := range ls[1:] {
					ps = append(ps, e.wait(e.ctx, l, name))
				}
				e.unlock(lk)
				ps = append(ps, e.start(e.ctx, ls[0], name))
				e.servedInOrder(ps)
			},
		},
		{
			Name:  "fairness/trylock-does-not-overtake",
			Rule:  "With FIFO, TryLock does not acquire the lock before the waiters.",
			needs: all(fifo),
			run: func(e *env) {
				name := e.name("x")
				ls := e.lockers(4)
				lk := e.take(ls[0], name)
				ps := []*pending{e.wait(e.ctx, ls[1], name), e.wait(e.ctx, ls[2], name)}
				stop := make(chan struct{})
				var wg sync.WaitGroup
				wg.Go(func() {
					for !isClosed(stop) {
						_, err := ls[3].TryLock(e.ctx, name)
						switch {
						case err == nil:
							e.Errorf("TryLock got the lock while others waited for it")
							return
						case inContract(err) && !errors.Is(err, distlock.ErrHeld):
							e.Errorf("TryLock: %v", err)
							return
						}
					}
				})
				e.unlock(lk)
				e.unlock(ps[0].got())
				last := ps[1].got()
				close(stop)
				wg.Wait()
				e.held(last)
			},
		},
		{
			Name:  "fairness/hand-offs-are-limited",
			Rule:  "With FIFO, a waiter of another Client gets the lock after 31 hand-offs. Tokens increase throughout.",
			needs: all(fifo),
			run: func(e *env) {
				a, b, name := e.locker(withHandOff), e.locker(), e.name("x")
				lk := e.take(a, name)
				other := e.wait(e.ctx, b, name)
				var ps []*pending
				for range 31 {
					ps = append(ps, e.wait(e.ctx, a, name))
				}
				ps = append(ps, other, e.wait(e.ctx, a, name))
				e.unlock(lk)
				e.servedInOrder(ps)
				for _, p := range ps {
					e.follows(p.lk, lk)
					lk = p.lk
				}
			},
		},
	}
}

// servedInOrder checks that the calls acquire the lock in the order of ps.
func (e *env) servedInOrder(ps []*pending) {
	e.Helper()
	for i, p := range ps {
		lk := p.got()
		for j, later := range ps[i+1:] {
			if isClosed(later.done) {
				e.Fatalf("waiter %d returned (%v) before waiter %d had released the lock", i+1+j+1, later.err, i+1)
			}
		}
		e.unlock(lk)
	}
}
