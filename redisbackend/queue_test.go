package redisbackend

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// wantQueued polls, and expects that l has to wait. It returns the time until the next poll.
func (n *node) wantQueued(l *lock) time.Duration {
	n.t.Helper()
	_, err := l.Poll(n.t.Context())
	held, ok := errors.AsType[*driver.HeldError](err)
	if !ok {
		n.t.Fatalf("Poll of %q: %v, want a HeldError", l.Name, err)
	}
	return held.Remaining
}

// wantTurn polls, and expects that l gets the lock.
func (n *node) wantTurn(l *lock) uint64 {
	n.t.Helper()
	number, err := l.Poll(n.t.Context())
	if err != nil {
		n.t.Fatalf("Poll of %q: %v, want the lock", l.Name, err)
	}
	return number
}

// join returns a new waiter whose last poll seems to be age ago. So tests do not depend on the
// speed of the machine.
func (n *node) join(req driver.Request, age time.Duration) *lock {
	n.t.Helper()
	l := n.lock(req)
	n.wantQueued(l)
	n.datePoll(l, age)
	return l
}

// datePoll makes the last poll of a waiter seem to be age ago.
func (n *node) datePoll(l *lock, age time.Duration) {
	n.t.Helper()
	ctx, places := n.t.Context(), n.layout.Places(l.Name)
	_, rest, _ := strings.Cut(n.conn.Client.HGet(ctx, places, l.Owner).Val(), " ")
	if err := n.conn.Client.HSet(ctx, places, l.Owner, fmt.Sprint(time.Now().Add(-age).UnixMicro(), " ", rest)).Err(); err != nil {
		n.t.Fatal(err)
	}
}

// Ages for join.
const (
	fresh   = -time.Minute // until the test ends
	stale   = 150 * time.Millisecond
	expired = 3 * time.Second
)

func (n *node) release(l driver.Lock) {
	n.t.Helper()
	if err := l.Release(n.t.Context()); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) wantNoQueue(name string) {
	n.t.Helper()
	if n.exists(n.layout.Queue(name)) || n.exists(n.layout.Places(name)) {
		n.t.Error("the queue still exists")
	}
}

// contended returns a driver that holds the lock "n" and has subscribed to it.
func contended(t *testing.T) (n *node, holder heldLock, notified <-chan struct{}) {
	n = open(t, testbed.Redis(t).Addr(), nil)
	notified, stop := n.mustSubscribe("n")
	t.Cleanup(stop)
	return n, n.acquire(request("n")), notified
}

func TestReleaseGrantsTheLockWithTheWaitersTTL(t *testing.T) {
	n, holder, notified := contended(t)
	var waiters []*lock
	for _, ttl := range []time.Duration{time.Hour, time.Minute} {
		waiters = append(waiters, n.join(driver.Request{Name: "n", Owner: newOwner(), TTL: ttl, Metadata: "for\n " + ttl.String()}, fresh))
	}
	for _, w := range waiters {
		if _, ok := w.Granted(); ok {
			t.Fatal("two holders at once: granted before the release")
		}
		n.release(holder)
		wantNotification(t, notified, "of the grant")
		number, ok := w.Granted()
		if v := n.value("n"); !ok || v.Owner != w.Owner || v.Number != number || v.Metadata != w.Metadata {
			t.Fatalf("Granted = %d, %v; the lock is %+v", number, ok, v)
		}
		if number <= holder.Number {
			t.Errorf("tokens out of order: %d after %d", number, holder.Number)
		}
		if left := n.pttl(w.key()); left > w.TTL || left < w.TTL-20*time.Second {
			t.Errorf("the lock expires in %v, want %v", left, w.TTL)
		}
		holder = heldLock{w, number}
	}
	n.wantNoQueue("n")
	n.raw.Del(t.Context(), holder.key())
	if err := holder.Release(t.Context()); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Release of a granted lock that was lost: %v", err)
	}
}

// A waiter that may be dead does not get the lock, which it would block for a TTL. The others
// wait until its place has expired.
func TestDeadWaiter(t *testing.T) {
	tier.Slow(t)
	for name, join := range map[string]func(*node) *lock{
		"orphan in a live process": func(n *node) *lock { return n.join(request("n"), stale) },
		"killed just after a poll": func(n *node) *lock { return open(n.t, n.String(), &n.opt).join(request("n"), 0) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n, holder, _ := contended(t)
			dead, next := join(n), n.lock(request("n"))
			end := time.Now().Add(3 * heartbeat(dead.TTL))
			n.release(holder)
			if n.exists(dead.key()) {
				t.Fatal("the dead waiter got the lock")
			}
			n.wantHeld(n.lock(request("n")))
			n.wantQueued(next)
			eventually(t, "the next waiter gets the lock", func() bool {
				overdue := time.Now().After(end)
				_, err := next.Poll(t.Context())
				if err != nil && overdue {
					t.Fatalf("after three heartbeats: %v", err)
				}
				return err == nil
			})
			n.wantNoQueue("n")
		})
	}
}

// After a failover, a subscription may stay on a replica. The primary does not count it, but its
// messages arrive. They must be true.
func TestWaiterListensOnReplica(t *testing.T) {
	primary, replica := testbed.RedisPair(t)
	var name alias
	name.set(replica.Addr())
	n := open(t, primary.Addr(), nil, func(o *redis.Options) { o.Dialer = name.dial })
	notified, stop := n.mustSubscribe("n")
	defer stop()
	name.set(primary.Addr())
	holder, waiter := n.acquire(request("n")), n.join(request("n"), fresh)
	n.release(holder)
	wantNotification(t, notified, "through the replica")
	if n.exists(waiter.key()) {
		t.Error("the lock was granted, although the primary knows of no listener")
	} else if _, ok := waiter.Granted(); ok {
		t.Error("two holders at once: the waiter believes in a grant, but the lock is free")
	}
	client, err := New(n.conn.Client, &n.opt)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if info, err := client.Inspect(t.Context(), "n"); info != (distlock.Info{Waiters: 1}) {
		t.Errorf("Inspect: %+v, %v; want a free lock with one waiter", info, err)
	}
	n.wantTurn(waiter)
}

func TestExpiredPlacesAreRemoved(t *testing.T) {
	n, holder, _ := contended(t)
	live := n.join(request("n"), fresh)
	for range 5 {
		n.join(request("n"), expired)
	}
	if info, err := n.Inspect(t.Context(), "n"); info.Waiters != 1 {
		t.Errorf("Inspect: %+v, %v; want one waiter", info, err)
	}
	eventually(t, "polls have removed the places behind the first", func() bool {
		n.wantQueued(live)
		return n.raw.ZCard(t.Context(), n.layout.Queue("n")).Val() == 1
	})
	for _, key := range []string{n.layout.Queue("n"), n.layout.Places("n")} {
		if n.pttl(key) == -1 {
			t.Errorf("%s never expires", key)
		}
	}
	n.release(live)
	for range 20 { // one release must remove them all
		n.join(request("n"), expired)
	}
	n.release(holder)
	n.wantNoQueue("n")
}

// Redis 6.0 has no HRANDFIELD. The lengths lie on both sides of the bounds of the stand-in.
func TestExpiredPlacesAreRemovedWithoutHRandField(t *testing.T) {
	t.Parallel()
	addr := testbed.Redis(t, testbed.Own(), testbed.RedisArgs("--rename-command", "HRANDFIELD", "")).Addr()
	for _, dead := range []int{1, 2, 7, 8} {
		n := open(t, addr, nil)
		n.acquire(request("n"))
		live := n.join(request("n"), fresh)
		for range dead {
			n.join(request("n"), expired)
		}
		eventually(t, "polls have removed the places behind the first", func() bool {
			n.wantQueued(live)
			return n.raw.ZCard(t.Context(), n.layout.Queue("n")).Val() == 1
		})
		if owners := n.raw.HKeys(t.Context(), n.layout.Places("n")).Val(); len(owners) != 1 || owners[0] != live.Owner {
			t.Errorf("the places are those of %q, want only that of %s", owners, live.Owner)
		}
	}
}

func TestHolderCrashes(t *testing.T) {
	n, holder, _ := contended(t)
	first, second := n.join(request("n"), fresh), n.join(request("n"), fresh)
	short := n.lock(driver.Request{Name: "n", Owner: newOwner(), TTL: 600 * time.Millisecond})
	if pause := n.wantQueued(short); pause < 150*time.Millisecond || pause > 200*time.Millisecond {
		t.Errorf("the next poll is due in %v, want a quarter to a third of the TTL", pause)
	}
	n.raw.PExpire(t.Context(), holder.key(), time.Millisecond)
	eventually(t, "the lock has expired", func() bool { return !n.exists(holder.key()) })
	n.wantQueued(second)
	n.wantTurn(first)
}

func TestPollKeepsThePlace(t *testing.T) {
	n, holder, _ := contended(t)
	first, second := n.join(request("n"), expired), n.join(request("n"), fresh)
	n.wantQueued(first)
	n.release(holder)
	n.wantQueued(second)
	n.wantTurn(first)
}

func TestGrantMessageIsLost(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	thief := n.raw.Subscribe(t.Context(), n.inbox("n")) // gets the message instead of the driver
	defer thief.Close()
	if _, err := thief.Receive(t.Context()); err != nil {
		t.Fatal(err)
	}
	holder, waiter := n.acquire(request("n")), n.join(request("n"), fresh)
	n.release(holder)
	if granted, got := n.value("n").Number, n.wantTurn(waiter); got != granted {
		t.Errorf("Poll returned number %d, want %d of the grant", got, granted)
	}
}

func TestGrantForEarlierPollIsIgnored(t *testing.T) {
	n, holder, notified := contended(t)
	waiter := n.join(request("n"), fresh)
	n.release(holder)
	n.raw.Del(t.Context(), waiter.key()) // the grant expires while its message is on the way
	n.acquire(request("n"))
	n.wantQueued(waiter)
	wantNotification(t, notified, "of the grant")
	if _, ok := waiter.Granted(); ok {
		t.Error("two holders at once: an expired grant counts")
	}
}

// The next waiter gets the lock, whether the first one was granted it or only notified.
func TestWaiterGivesUpAtItsTurn(t *testing.T) {
	for _, age := range []time.Duration{fresh, stale} {
		n, holder, _ := contended(t)
		first, second := n.join(request("n"), age), n.join(request("n"), fresh)
		n.release(holder)
		n.release(first)
		eventually(t, "the second waiter has the lock", func() bool { _, ok := second.Granted(); return ok })
	}
}

func TestLatePollDoesNotJoinAgain(t *testing.T) {
	n, _, _ := contended(t)
	waiter := n.join(request("n"), fresh)
	waiter.late = true
	n.wantQueued(waiter)
	n.wantQueued(waiter) // a waiter gets no tombstone
	n.release(waiter)
	if _, err := waiter.Poll(t.Context()); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Poll after Release: %v, want ErrNotHeld", err)
	}
	n.wantNoQueue("n")
}

func TestGrantNeedsReplicaAck(t *testing.T) {
	n, holder, _ := contended(t)
	careful := open(t, n.String(), &Options{Prefix: n.opt.Prefix, ReplicaAck: ReplicaAck{N: 1, Timeout: time.Millisecond}})
	notified, stop := careful.mustSubscribe("n")
	defer stop()
	waiter := careful.lock(request("n"))
	if _, err := waiter.Poll(t.Context()); !unconfirmed(err) { // it has a place all the same
		t.Fatalf("Poll without a replica: %v, want too few confirmations", err)
	}
	careful.datePoll(waiter, fresh)
	n.release(holder)
	wantNotification(t, notified, "of the grant")
	if _, ok := waiter.Granted(); ok {
		t.Error("a grant counts although no replica has confirmed it")
	}
	_, err := waiter.Poll(t.Context())
	wantTransient(t, err)
}

func TestPollsSpreadOut(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	heartbeat := heartbeat(n.acquire(request("n")).TTL)
	slots := make(map[time.Duration]int)
	for range 50 {
		pause := n.wantQueued(n.lock(request("n")))
		if pause < heartbeat/2 || pause > heartbeat {
			t.Errorf("the next poll is in %v, want a little less than %v", pause, heartbeat)
		}
		slots[pause.Truncate(10*time.Millisecond)]++
	}
	if len(slots) < 10 {
		t.Errorf("polls of 50 waiters in each 10 ms: %v", slots)
	}
}
