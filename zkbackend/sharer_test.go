package zkbackend

import (
	"crypto/rand"
	"errors"
	"slices"
	"testing"

	"example.com/distlock/driver"
	"example.com/distlock/internal/share"
)

// joinShared joins the queue of the lock "a", and checks whether that grants the lock.
func joinShared(t *testing.T, s *session, limit int, want bool) *lock {
	t.Helper()
	l := s.backend.NewSharedLock(driver.Request{Name: "a", Owner: rand.Text()[:22], TTL: s.ttl, Session: s, Lost: func(error) {}}, limit).(*lock)
	if _, granted, err := l.Enqueue(soon(t)); err != nil || granted != want {
		t.Fatalf("Enqueue: %v, %v; want %v", granted, err, want)
	}
	return l
}

// mustWatch waits until l watches these locks and no others.
func mustWatch(t *testing.T, l *lock, others ...*lock) {
	t.Helper()
	eventually(t, "the waiter watches its predecessors", func() bool {
		l.session.mu.Lock()
		defer l.session.mu.Unlock()
		watched := 0
		for path, waiters := range l.session.waiters {
			if slices.Contains(waiters, l) {
				if watched++; !slices.ContainsFunc(others, func(o *lock) bool { return o.path == path }) {
					return false
				}
			}
		}
		return watched == len(others)
	})
}

func TestSharerWatchesAsManyNodesAsItsLimit(t *testing.T) {
	t.Parallel()
	p, addr := proxied(t)
	root := testRoot(t)
	a, b := newSession(t, root, addr), newSession(t, root, p.Addr())
	oldest, holder := joinShared(t, a, 2, true), joinShared(t, a, 2, true)
	first, second := joinShared(t, b, 2, false), joinShared(t, b, 2, false)
	firstWait, secondWait := waiting(t, soon(t), first), waiting(t, soon(t), second)
	mustWatch(t, first, oldest, holder)
	mustWatch(t, second, holder, first)

	disconnect(t, p, b)
	mustRelease(t, holder)
	p.Heal()
	mustFollow(t, receive(t, firstWait), holder.czxid)
	mustWatch(t, first)
	mustWatch(t, second, oldest, first)

	mustRelease(t, oldest)
	mustFollow(t, receive(t, secondWait), first.czxid)
	mustWatch(t, second)
}

func TestReadersOfOneSessionWatchTheWriter(t *testing.T) {
	t.Parallel()
	s := newSession(t, testRoot(t), single(t))
	writer := mustAcquire(t, s, "a")
	var waits []<-chan waited
	for range 3 {
		l := joinShared(t, s, share.Unlimited, false)
		waits = append(waits, waiting(t, soon(t), l))
		mustWatch(t, l, writer)
	}
	mustRelease(t, writer)
	for _, w := range waits {
		mustFollow(t, receive(t, w), writer.czxid)
	}
}

func TestRemoveTakesNoWaitingSharer(t *testing.T) {
	t.Parallel()
	s := newSession(t, testRoot(t), single(t))
	joinShared(t, s, 2, true)
	holder, waiter := joinShared(t, s, 2, true), joinShared(t, s, 2, false)
	if err := s.backend.Remove(soon(t), "a", uint64(waiter.czxid)); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Remove of a waiter: %v", err)
	}
	if err := s.backend.Remove(soon(t), "a", uint64(holder.czxid)); err != nil {
		t.Fatal(err)
	}
	mustFollow(t, receive(t, waiting(t, soon(t), waiter)), holder.czxid)
}
