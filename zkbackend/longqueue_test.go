package zkbackend

import (
	"slices"
	"testing"
)

// The sessions of dead waiters expire at the same time. One after the other, they would take 20 s.
func TestManyDeadWaiters(t *testing.T) {
	t.Parallel()
	p, addr := proxied(t)
	root := testRoot(t)
	held := mustAcquire(t, newSession(t, root, addr), "a")
	for range 20 {
		b := newTestBackend(t, &Options{Root: root}, p.Addr())
		eventually(t, "a waiter has joined the queue", func() bool { // on a busy machine, the session may expire first
			_, _, err := mustOpen(t, b, minTTL).newLock("a").Enqueue(soon(t))
			return err == nil
		})
	}
	live := mustEnqueue(t, newSession(t, root, addr), "a")
	p.Cut()
	defer p.Heal()
	mustRelease(t, held)
	mustFollow(t, receive(t, waiting(t, soon(t), live)), held.czxid)
}

// A release makes only one of many waiters read the queue. So does a waiter that leaves.
func TestReleaseWakesOneOfManyWaiters(t *testing.T) {
	t.Parallel()
	addr, root, p := single(t), testRoot(t), new(tap)
	held := mustAcquire(t, newSession(t, root, addr), "a")
	s := newSessionWith(t, &Options{Root: root, Dial: p.dial}, addr)
	const n = 40
	var locks []*lock
	for range n {
		locks = append(locks, mustEnqueue(t, s, "a"))
	}
	watches := func(l *lock, predecessor *lock) func() bool {
		return func() bool {
			s.mu.Lock()
			defer s.mu.Unlock()
			return slices.Contains(s.waiters[predecessor.path], l)
		}
	}
	first := waiting(t, soon(t), locks[0])
	eventually(t, "the first waiter watches the holder", watches(locks[0], held))
	for i := 1; i < n; i++ {
		if i != n/2 {
			waiting(t, t.Context(), locks[i])
			eventually(t, "a waiter watches its predecessor", watches(locks[i], locks[i-1]))
		}
	}

	before := p.count(opGetChildren2)
	mustRelease(t, locks[n/2])
	eventually(t, "the next waiter has a new predecessor", watches(locks[n/2+1], locks[n/2-1]))
	mustRelease(t, held)
	mustFollow(t, receive(t, first), held.czxid)
	if reads := p.count(opGetChildren2) - before; reads > 8 {
		t.Errorf("two removals caused %d reads", reads)
	}
}
