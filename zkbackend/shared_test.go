package zkbackend

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/share"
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

// mustWatch waits until l watches this path.
func mustWatch(t *testing.T, l *lock, path string) {
	t.Helper()
	eventually(t, "the waiter watches "+path, func() bool { return predecessorOf(t, l) == path })
}

// semaphoreQueue returns the holders of a full semaphore, and the waiters behind them.
func semaphoreQueue(t *testing.T, s *session, limit, waiting int) (holders, waiters []*lock) {
	t.Helper()
	for range limit {
		holders = append(holders, joinShared(t, s, limit, true))
	}
	for range waiting {
		waiters = append(waiters, joinShared(t, s, limit, false))
	}
	return holders, waiters
}

// Whichever holder leaves, the first waiter enters, and its announcement makes the next one watch the holders.
func TestReleaseWakesFewOfManySharers(t *testing.T) {
	t.Parallel()
	p := new(tap)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, single(t))
	holders, waiters := semaphoreQueue(t, s, 20, 20)
	var waits []<-chan waited
	for _, l := range waiters {
		waits = append(waits, waiting(t, t.Context(), l))
		predecessorOf(t, l)
	}
	mustWatch(t, waiters[0], waiters[0].dir)
	var lists atomic.Int32
	p.on(func(op int32, packet []byte) error {
		if op == opGetChildren2 && bytes.Contains(packet, withLength([]byte(holders[0].dir))) {
			lists.Add(1)
		}
		return nil
	})
	order := []int{19, 0, 7, 8, 18}
	for i, h := range order {
		mustRelease(t, holders[h])
		mustFollow(t, receive(t, waits[i]), holders[h].czxid)
		mustWatch(t, waiters[i+1], holders[h].dir)
	}
	if n := int(lists.Load()); n > 6*len(order) { // a waiter that is now the first reads twice
		t.Errorf("%d releases caused %d reads of the queue", len(order), n)
	}
	if slices.ContainsFunc(waits, func(w <-chan waited) bool { return len(w) > 0 }) {
		t.Error("too many holders at once")
	}
}

// The first waiter never calls Wait, so it announces nothing, like one that has crashed.
func TestSilentWaiterDoesNotHoldUpSemaphore(t *testing.T) {
	t.Parallel()
	p := new(tap)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, single(t))
	postponeOwnWatches(s)
	holders, waiters := semaphoreQueue(t, s, 2, 2)
	lists, reads := p.count(opGetChildren2), p.count(opGetData)
	w := waiting(t, soon(t), waiters[1])
	mustRelease(t, holders[1])
	eventually(t, "the waiter has watched the silent one, and has checked for room", func() bool { return p.count(opGetData) >= reads+2 })
	mustRenew(t, s)
	if n := p.count(opGetChildren2) - lists; n > 1 || len(w) > 0 { // the watch on its own node
		t.Fatalf("without room: %d lists, and granted is %t", n, len(w) > 0)
	}
	mustRelease(t, holders[0])
	mustFollow(t, receive(t, w), holders[0].czxid)
}

// The announcement comes between a waiter's list and its watch. It keeps the holder's metadata.
func TestAnnouncementBeforeWatch(t *testing.T) {
	t.Parallel()
	addr := single(t)
	s, c := newSession(t, testRoot(t), addr), operator(t, addr)
	holders, _ := semaphoreQueue(t, s, 2, 0)
	first := newSharer(s, 2)
	first.request.Metadata = "host 7"
	if _, granted, err := first.Enqueue(soon(t)); granted || err != nil {
		t.Fatalf("Enqueue: %v, %v", granted, err)
	}
	second := joinShared(t, s, 2, false)
	mustRelease(t, holders[0])
	mustFollow(t, receive(t, waiting(t, soon(t), first)), holders[0].czxid)
	eventually(t, "the announcement has arrived", func() bool {
		data, stat, err := c.Get(first.path)
		return err == nil && stat.Version == 1 && string(data) == "host 7"
	})
	waiting(t, t.Context(), second)
	mustWatch(t, second, second.dir)
}

func TestSharersWaitAcrossReconnect(t *testing.T) {
	t.Parallel()
	p, addr := proxied(t)
	root := testRoot(t)
	a, b := newSession(t, root, addr), newSession(t, root, p.Addr())
	holders, _ := semaphoreQueue(t, a, 2, 0)
	first, second := joinShared(t, b, 2, false), joinShared(t, b, 2, false)
	firstWait, secondWait := waiting(t, soon(t), first), waiting(t, soon(t), second)
	mustWatch(t, first, first.dir)
	mustWatch(t, second, first.path)

	disconnect(t, p, b)
	mustRelease(t, holders[1])
	p.Heal()
	mustFollow(t, receive(t, firstWait), holders[1].czxid)
	mustWatch(t, second, second.dir)
	mustRelease(t, holders[0])
	mustFollow(t, receive(t, secondWait), first.czxid)
}

func TestDepartures(t *testing.T) {
	stat := func(created, children int32) *zk.Stat { // of contenders without twins
		return &zk.Stat{Cversion: 2*created - children, NumChildren: children, Version: created}
	}
	for _, created := range []int32{10, 1<<30 - 2, math.MaxInt32 - 6} { // the second makes Cversion wrap around
		if n := departures(stat(created, 4), stat(created+5, 6)); n != 3 {
			t.Errorf("after %d nodes: %d departures, want 3", created, n)
		}
	}
	withTwins := stat(10+3*5, 4+2*5-3)
	withTwins.Version = 10 + 5
	if n := departures(stat(10, 4), withTwins); n != 3 {
		t.Errorf("after five arrivals with twins: %d departures, want 3", n)
	}
	if n := departures(stat(math.MaxInt32, 4), stat(math.MaxInt32, 4)); n != math.MaxInt {
		t.Errorf("with an exhausted counter: %d departures", n)
	}
}

func TestReadersOfOneSessionWatchTheWriter(t *testing.T) {
	t.Parallel()
	s := newSession(t, testRoot(t), single(t))
	writer := mustAcquire(t, s, "a")
	var waits []<-chan waited
	for range 3 {
		l := joinShared(t, s, share.Unlimited, false)
		waits = append(waits, waiting(t, soon(t), l))
		mustWatch(t, l, writer.path)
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
	doomed := l.paths()
	mustRelease(t, other)
	p.Heal()
	if _, granted, err := l.Enqueue(soon(t)); !granted || err != nil {
		t.Fatalf("Enqueue: %v, %v", granted, err)
	}
	for _, path := range doomed {
		if err := operator(t, addr).Delete(path, -1); err != nil && !errors.Is(err, zk.ErrNoNode) {
			t.Fatal(err)
		}
	}
	if _, err := rival.newLock("a").Acquire(soon(t)); !errors.Is(err, driver.ErrHeld) {
		t.Errorf("Acquire of a writer beside the sharer: %v", err)
	}
}
