package zkbackend

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"testing"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/share"
)

// newSharer returns a new attempt for the lock "a".
func newSharer(s *session, limit int) *lock {
	return s.backend.NewSharedLock(driver.Request{Name: "a", Owner: rand.Text()[:22], TTL: s.Expiry().TTL, Session: s, Lost: func(error) {}}, limit).(*lock)
}

// joinShared joins the queue of the lock "a", and checks whether that grants the lock.
func joinShared(t *testing.T, s *session, limit int, want bool) *lock {
	t.Helper()
	l := newSharer(s, limit)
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

// The attempt is repeated after it has failed to leave the queue. Its first deletion arrives after that.
func TestLateDeletionSparesTheRepeatedAttempt(t *testing.T) {
	t.Parallel()
	p, addr := proxied(t)
	root, tp := testRoot(t), new(tap)
	s, rival := newSessionWith(t, &Options{Root: root, Dial: tp.dial}, p.Addr()), newSession(t, root, addr)
	other, l := joinShared(t, rival, 2, true), newSharer(s, 3)
	ctx, giveUp := context.WithCancel(soon(t))
	defer giveUp()
	tp.once(opDelete, func() error {
		p.Refuse()
		giveUp()
		return errors.New("cut")
	})
	if _, _, err := l.Enqueue(ctx); err == nil || task.IsPermanent(err) {
		t.Fatalf("Enqueue: %v, want the error of the deletion", err)
	}
	doomed := l.path
	mustRelease(t, other)
	p.Heal()
	if _, granted, err := l.Enqueue(soon(t)); !granted || err != nil {
		t.Fatalf("Enqueue: %v, %v", granted, err)
	}
	if err := operator(t, addr).Delete(doomed, -1); err != nil && !errors.Is(err, zk.ErrNoNode) {
		t.Fatal(err)
	}
	if _, err := rival.newLock("a").Acquire(soon(t)); !errors.Is(err, driver.ErrHeld) {
		t.Errorf("Acquire of a writer beside the sharer: %v", err)
	}
}
