package conformance

import (
	"math/rand/v2"
	"slices"
	"strconv"

	"example.com/distlock"
)

func capabilities() []Case {
	return []Case{
		{
			Name: "capabilities/consistent",
			Rule: "The capabilities are consistent: Backend is set, MinTTL is not above MaxTTL, Inspect comes with Fencing, List with Inspect and Marks, and Sharing with FIFO.",
			run: func(e *env) {
				c := e.caps
				if c.Backend == "" {
					e.Error("Backend is empty")
				}
				if c.Inspect && !c.Fencing {
					e.Error("Inspect is claimed, but Fencing is not")
				}
				if c.List && (!c.Inspect || !c.Marks) {
					e.Errorf("List is claimed, but Inspect is %v and Marks is %v", c.Inspect, c.Marks)
				}
				if c.Sharing && !c.FIFO {
					e.Error("Sharing is claimed, but FIFO is not")
				}
				if c.MinTTL < 0 || c.MaxTTL < 0 || c.TTLQuantum < 0 || c.MaxTTL > 0 && c.MaxTTL < c.MinTTL {
					e.Errorf("invalid limits: MinTTL %v, MaxTTL %v, TTLQuantum %v", c.MinTTL, c.MaxTTL, c.TTLQuantum)
				}
			},
		},
		{
			Name:  "capabilities/fencing-not-claimed",
			Rule:  "A backend must claim Fencing if its tokens increase from holder to holder.",
			needs: all(not(fences)),
			run: func(e *env) {
				ls, name := e.lockers(3), e.name("x")
				var tokens []distlock.Token
				for range 20 {
					lk := e.take(ls[rand.IntN(len(ls))], name)
					tokens = append(tokens, lk.Token())
					e.unlock(lk)
				}
				if strictlyIncreasing(tokens) {
					e.Errorf("Fencing is not claimed, but the tokens of %d holders in a row increase: %v", len(tokens), tokens)
				}
			},
		},
		{
			Name:  "capabilities/fifo-not-claimed",
			Rule:  "A backend must claim FIFO if waiters get the lock in order of arrival.",
			needs: all(not(fifo)),
			run: func(e *env) {
				// Without FIFO, the Client that has just released the lock usually acquires
				// it again. The probability that all rounds are in order by chance is
				// 1 in (5!)^4 = 2·10^8.
				const contenders, rounds = 5, 4
				holder, ls := e.locker(), e.lockers(contenders)
				for round := range rounds {
					name := e.name(strconv.Itoa(round))
					lk := e.take(holder, name)
					served := make(chan int, contenders)
					var ps []*pending
					for i, n := range rand.Perm(contenders) {
						p := e.wait(e.ctx, ls[n], name)
						ps = append(ps, p)
						go func() {
							<-p.done
							served <- i
							_ = e.release(p.lk) // if Lock has failed, p.got reports it below
						}()
					}
					e.unlock(lk)
					overtaken := false
					for try := 0; try < 20 && !overtaken; try++ { // the gaps between holders may be short
						if again, err := holder.TryLock(e.ctx, name); err == nil {
							// A call that has not returned is still waiting, so TryLock has
							// overtaken it.
							overtaken = slices.ContainsFunc(ps, func(p *pending) bool { return !isClosed(p.done) })
							e.unlock(again)
						}
					}
					for _, p := range ps {
						p.got()
					}
					if overtaken {
						return
					}
					var order []int
					for range contenders {
						order = append(order, <-served)
					}
					if !slices.IsSorted(order) {
						return
					}
				}
				e.Errorf("FIFO is not claimed, but %d waiters got the lock in order of arrival %d times in a row", contenders, rounds)
			},
		},
		{
			Name:  "capabilities/shared-session-not-claimed",
			Rule:  "A backend must claim SharedSession if all locks of a Client are lost together.",
			needs: all(not(sharedSession), expires),
			waits: true,
			run: func(e *env) {
				a := e.open(e.renewTTL(), nil)
				var others []*distlock.Lock
				first := e.lock(a, e.name("first"))
				for i := range 3 {
					others = append(others, e.lock(a, e.name(strconv.Itoa(i))))
				}
				e.expire(first.Name())
				e.lost(first)
				e.sleep(e.renewTTL()/2, "the other locks are renewed at least once")
				if !slices.ContainsFunc(others, func(lk *distlock.Lock) bool { return lk.Err() == nil }) {
					e.unlessStalled().Error("SharedSession is not claimed, but all locks of the Client were lost together")
				}
			},
		},
	}
}

func strictlyIncreasing(tokens []distlock.Token) bool {
	for i, tok := range tokens {
		if tok == 0 || i > 0 && tok <= tokens[i-1] {
			return false
		}
	}
	return true
}
