package zkbackend

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
)

// predecessorOf waits until l watches a node, and returns its path.
func predecessorOf(t *testing.T, l *lock) (path string) {
	t.Helper()
	eventually(t, "the waiter watches a node", func() bool {
		l.session.mu.Lock()
		defer l.session.mu.Unlock()
		path = l.awaited
		return slices.Contains(l.session.waiters[path], l)
	})
	return path
}

// The order of the owners' IDs is the reverse of that of their numbers, which begin at 1 and have
// a gap. Each waiter watches the node with the highest number below its own.
func TestOnlyNumbersOrderTheQueue(t *testing.T) {
	t.Parallel()
	s := newSession(t, testRoot(t), single(t))
	var queue []*lock
	for i, owner := range []string{"zzz", "yyy", "leaves", "bbb", "aaa"} {
		l := s.newLock("a")
		l.request.Owner = owner
		if _, granted, err := l.Enqueue(soon(t)); err != nil || granted != (i == 0) {
			t.Fatalf("Enqueue of %s: %v, %v", owner, granted, err)
		}
		if owner == "leaves" {
			mustRelease(t, l)
		} else {
			queue = append(queue, l)
		}
	}
	if !strings.HasSuffix(queue[0].path, "zzz.0000000001") {
		t.Fatalf("the first node is %s", queue[0].path)
	}
	var waits []<-chan waited
	for i, l := range queue[1:] {
		waits = append(waits, waiting(t, soon(t), l))
		if got := predecessorOf(t, l); got != queue[i].path {
			t.Fatalf("%s watches %s, want %s", l.path, got, queue[i].path)
		}
	}
	for i, w := range waits {
		mustRelease(t, queue[i])
		mustFollow(t, receive(t, w), queue[i].czxid)
	}
}

func TestReleaseWakesNoWaiterOfSimilarName(t *testing.T) {
	t.Parallel()
	addr, root := single(t), testRoot(t)
	a, b := newSession(t, root, addr), newSession(t, root, addr)
	mustAcquire(t, a, "job")
	l := mustEnqueue(t, b, "job")
	if err := b.Do(soon(t), l.watchForCue); err != nil { // as Wait does, which would empty l.wake
		t.Fatal(err)
	}
	for _, name := range []string{"job1", "job/1", "jo"} {
		held := mustAcquire(t, a, name)
		other := mustEnqueue(t, b, name)
		w := waiting(t, soon(t), other)
		predecessorOf(t, other)
		mustRelease(t, held)
		mustFollow(t, receive(t, w), held.czxid)
		mustRelease(t, other)
	}
	if len(l.wake) > 0 {
		t.Error("the waiter of job was woken")
	}
}

// The list that an attempt reads has the holder's node, but no longer its own.
func TestOwnNodeIsMissingFromQueue(t *testing.T) {
	t.Parallel()
	addr, root, p := single(t), testRoot(t), new(tap)
	mustAcquire(t, newSession(t, root, addr), "a")
	l, c := newSessionWith(t, &Options{Root: root, Dial: p.dial}, addr).newLock("a"), operator(t, addr)
	p.once(opGetChildren2, func() error { return c.Delete(l.dir+"/"+nodeName(l.request.Owner, 4), -1) })
	if _, granted, err := l.Enqueue(soon(t)); granted || !errors.Is(err, errNodeDeleted) {
		t.Errorf("Enqueue: %v, %v", granted, err)
	}
	if _, granted, err := l.Enqueue(soon(t)); granted || err != nil {
		t.Errorf("Enqueue with a new node: %v, %v", granted, err)
	}
}

// A waiter's session ends while it is disconnected. Then its predecessor leaves, and a third
// session takes the lock.
func TestWaiterWithExpiredSessionIsNotGranted(t *testing.T) {
	t.Parallel()
	p, addr := proxied(t)
	root := testRoot(t)
	a, b := newSession(t, root, addr), newSession(t, root, p.Addr())
	held, l := mustAcquire(t, a, "a"), mustEnqueue(t, b, "a")
	w := waiting(t, within(t, time.Minute), l)
	predecessorOf(t, l)
	disconnect(t, p, b)
	expire(t, b, addr)
	mustRelease(t, held)
	mustAcquire(t, newSession(t, root, addr), "a")
	p.Heal()
	if r := receive(t, w); r.err == nil {
		t.Error("two holders at once: the waiter got the lock after its session had ended")
	} else if !errors.Is(r.err, driver.ErrNotHeld) {
		t.Errorf("Wait: %v", r.err)
	}
}

// The connection breaks when a call that has failed wants to delete its node. The call still says
// that the lock is held, and its node is deleted while the session goes on.
func TestLoserDeletesItsNodeAfterReconnect(t *testing.T) {
	t.Parallel()
	addr, root, p := single(t), testRoot(t), new(tap)
	holder, c := mustOpen(t, newTestBackend(t, &Options{Root: root}, addr), longTTL), operator(t, addr)
	mustAcquire(t, holder, "a")
	loser := newClient(t, newTestBackend(t, &Options{Root: root, Dial: p.dial}, addr), longTTL)
	other, err := loser.Lock(soon(t), "other") // keeps the session open
	if err != nil {
		t.Fatal(err)
	}

	p.once(opDelete, func() error { return errCut })
	if _, err := loser.TryLock(soon(t), "a"); !errors.Is(err, distlock.ErrHeld) {
		t.Errorf("TryLock: %v", err)
	}
	if nodes, deletes := children(t, c, holder, "a"), p.count(opDelete); len(nodes) != 1 || deletes < 2 {
		t.Fatalf("nodes %q after %d delete requests, want only that of the holder after 2", nodes, deletes)
	}

	p.once(opDelete, func() error { return errCut })
	eventually(t, "Lock reaches its deadline in the queue", func() bool {
		_, err := loser.Lock(within(t, 200*time.Millisecond), "a")
		return errors.Is(err, distlock.ErrHeld) && errors.Is(err, context.DeadlineExceeded)
	})
	eventually(t, "only the holder has a node", func() bool { return len(children(t, c, holder, "a")) == 1 })
	if err := other.Unlock(); err != nil {
		t.Error(err)
	}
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
	lists := p.count(opGetChildren2)
	first := waiting(t, soon(t), locks[0])
	eventually(t, "the first waiter watches the holder", watches(locks[0], held))
	for i := 1; i < n; i++ {
		if i != n/2 {
			waiting(t, t.Context(), locks[i])
			eventually(t, "a waiter watches its predecessor", watches(locks[i], locks[i-1]))
		}
	}
	awaitWatches(t, p, s, lists+2*(n-1)) // each waiter watches its node and its predecessor

	before := p.count(opGetChildren2)
	mustRelease(t, locks[n/2])
	eventually(t, "the next waiter has a new predecessor", watches(locks[n/2+1], locks[n/2-1]))
	mustRelease(t, held)
	mustFollow(t, receive(t, first), held.czxid)
	if reads := p.count(opGetChildren2) - before; reads > 8 {
		t.Errorf("two removals caused %d reads", reads)
	}
}
