package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

// expire lets a lock of n expire, after the shortest TTL.
func (n *node) expire(req driver.Request) heldLock {
	n.t.Helper()
	req.TTL = capabilities.MinTTL
	held := n.acquire(req)
	n.waitExpired(held.lock)
	return held
}

func (n *node) waitExpired(l *lock) {
	n.t.Helper()
	eventually(n.t, "the lock expires", func() bool {
		holders, err := n.readHolders(n.t.Context(), l.Name)
		return err == nil && (len(holders) == 0 || holders[len(holders)-1].Owner != l.Owner)
	})
}

// wantNoTakeover makes a call of Acquire or Poll, which an old primary must refuse.
func wantNoTakeover(t *testing.T, acquire func(context.Context) (uint64, error)) {
	t.Helper()
	_, err := acquire(t.Context())
	if _, ok := errors.AsType[*takeoverError](err); !ok {
		t.Fatalf("the last holder may have renewed on a new primary, but the answer is %v", err)
	}
	wantTransient(t, err)
}

// The replica has been promoted, as by SENTINEL FAILOVER, and nobody has told the primary.
func TestOldPrimary(t *testing.T) {
	t.Parallel()
	primary, replica := testbed.RedisPair(t, testbed.Own())
	replica.Promote(t)
	for name, test := range map[string]func(*testing.T, *node){
		"expired lock": func(t *testing.T, n *node) {
			n.expire(request("n"))
			wantNoTakeover(t, n.lock(request("n")).Poll) // which must not make the lock look held
			wantNoTakeover(t, n.lock(request("n")).Acquire)
			wantNoTakeover(t, n.lock(sharerOf(2)).Acquire)
		},
		"merged calls": func(t *testing.T, n *node) {
			locks := n.merging("a", "n", "b")
			n.expire(request("n"))
			wantErrors(t, n.acquireTogether(locks...), "", "has expired", "")
		},
		"expired sharer": func(t *testing.T, n *node) {
			other := n.acquire(sharerOf(2))
			n.expire(sharerOf(2))
			n.wantRenewal(other, nil) // which removes the expired one
			wantNoTakeover(t, n.lock(sharerOf(2)).Acquire)
			n.release(other)
			wantNoTakeover(t, n.lock(request("n")).Acquire)
		},
		"released lock": func(_ *testing.T, n *node) {
			n.release(n.acquire(sharerOf(2)))
			n.release(n.acquire(request("n")))
			n.acquire(request("n"))
		},
		"released after the expiry": func(t *testing.T, n *node) {
			for _, req := range []driver.Request{request("n"), sharerOf(2)} {
				late := n.expire(req)
				wantNoTakeover(t, n.lock(request("n")).Acquire)
				if err := late.Release(t.Context()); !errors.Is(err, driver.ErrNotHeld) {
					t.Fatal(err)
				}
				n.release(n.acquire(request("n")))
			}
		},
		"after the quarantine": func(_ *testing.T, n *node) {
			n.expire(request("n"))
			req := request("n")
			req.TTL = n.opt.Quarantine - 50*time.Millisecond // the rest is for an old primary
			eventually(n.t, "the lock is free", func() bool { _, err := n.lock(req).Acquire(n.t.Context()); return err == nil })
		},
		"a release serves no waiter": func(t *testing.T, n *node) {
			_, stop := n.mustSubscribe("n")
			defer stop()
			holder := n.acquire(request("n"))
			leaving := n.join(request("n"), fresh)
			n.join(request("n"), fresh)
			n.raw.Del(t.Context(), holder.key())
			n.raw.ZIncrBy(t.Context(), n.layout.Leases("n"), -float64(ttl.Milliseconds()), holder.Owner)
			if n.release(leaving); n.exists(holder.key()) {
				t.Error("the release has granted an expired lock")
			}
		},
	} {
		t.Run(name, func(t *testing.T) { test(t, openTrusted(t, primary.Addr())) })
	}
}

// The primary still lists the replica, and for a second or two its lag looks normal.
func TestTakeoverWaitsForSilentReplica(t *testing.T) {
	t.Parallel()
	primary, replica := testbed.RedisPair(t, testbed.Own())
	n := openTrusted(t, primary.Addr())
	for range 2 { // the first proof must not count for the second expiry
		replica.Link().Cut()
		n.expire(request("n"))
		rival := n.lock(request("n"))
		rival.late = true // a refusal for good would leave a tombstone
		wantNoTakeover(t, rival.Acquire)
		replica.Link().Heal()
		eventually(t, "the rival takes over", func() bool { _, err := rival.Acquire(t.Context()); return err == nil })
		n.release(rival)
	}
}

// One call is enough, as TryLock makes it.
func TestTakeoverFromCrashedHolder(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	primary, _ := testbed.RedisPair(t, testbed.Own())
	withoutWait := open(t, primary.Addr(), &Options{Prefix: defaultPrefix, Quarantine: time.Hour},
		newUser(t, primary.Addr(), "app", redistest.DocumentedRules(t, "redis")...))
	withoutWait.endQuarantine()
	for _, n := range []*node{openTrusted(t, testbed.Redis(t, testbed.Own()).Addr()), openTrusted(t, primary.Addr()), withoutWait} {
		n.expire(request("n"))
		first := n.acquire(sharerOf(2))
		n.expire(sharerOf(2))
		n.release(n.acquire(sharerOf(2)))
		if n.release(first); n.exists(n.layout.Leases("n")) {
			t.Errorf("records are left: %q", n.raw.ZRange(t.Context(), n.layout.Leases("n"), 0, -1).Val())
		}
	}
}

func TestLeasesAreRecorded(t *testing.T) {
	renewed := func(req driver.Request) func(*node) *lock {
		return func(n *node) *lock {
			held := n.acquire(req)
			held.TTL = 10 * ttl
			n.wantRenewal(held, nil)
			return held.lock
		}
	}
	for name, hold := range map[string]func(*node) *lock{
		"renewal":             renewed(request("n")),
		"renewal of a sharer": renewed(sharerOf(2)),
		"Extend": func(n *node) *lock {
			held := n.acquire(request("n"))
			expect.NoError(n.t, n.Extend(n.t.Context(), "n", held.Number, 10*ttl))
			return held.lock
		},
		"repeated acquire": func(n *node) *lock {
			held := n.acquire(request("n"))
			held.TTL = 10 * ttl
			return n.acquireLock(held.lock).lock
		},
		"grant by a release": func(n *node) *lock {
			_, stop := n.mustSubscribe("n")
			defer stop()
			held, waiter := n.acquire(request("n")), n.join(request("n"), fresh)
			n.release(held)
			return waiter
		},
		"holder that records none": func(n *node) *lock {
			held := open(n.t, n.String(), &Options{Prefix: n.opt.Prefix}).acquire(request("n"))
			n.wantQueued(n.join(request("n"), fresh))
			return held.lock
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := openTrusted(t, testbed.Redis(t).Addr())
			l, leases := hold(n), n.layout.Leases("n")
			expiry := n.raw.PExpireTime(t.Context(), l.key()).Val()
			recorded := time.Duration(n.raw.ZScore(t.Context(), leases, l.Owner).Val()) * time.Millisecond
			if early := expiry - recorded; early < 0 || early > ttl/2 {
				t.Errorf("the record ends %v before the lock", early)
			}
			if left := n.pttl(leases); left < n.opt.Quarantine-ttl {
				t.Errorf("the record is kept for %v", left)
			}
		})
	}
}

// The time that a crashed holder's lock stays closed beyond its TTL.
func BenchmarkTakeover(b *testing.B) {
	primary, _ := testbed.RedisPair(b, testbed.Own())
	for _, rule := range []string{"+wait", "-wait"} {
		b.Run(rule, func(b *testing.B) {
			n := open(b, primary.Addr(), &Options{Quarantine: time.Hour}, newUser(b, primary.Addr(), "app", "~*", "&*", "+@all", rule))
			n.endQuarantine()
			for i := 0; b.Loop(); i++ {
				b.StopTimer()
				name := n.expire(request(fmt.Sprint(i))).Name
				b.StartTimer()
				n.acquire(request(name))
			}
		})
	}
}

// By default, an expired lock is held back only if a replica may have copied it.
func TestTakeoverWithoutReplica(t *testing.T) {
	t.Parallel()
	primary, replica := testbed.RedisPair(t, testbed.Own())
	n := openDefault(t, primary.Addr(), "")
	n.endQuarantine()
	host, port, _ := strings.Cut(primary.Addr(), ":")
	follow := func(host, port, want string) {
		expect.NoError(t, open(t, replica.Addr(), nil).raw.Do(t.Context(), "REPLICAOF", host, port).Err())
		eventually(t, want, func() bool { return strings.Contains(n.raw.Info(t.Context(), "replication").Val(), want) })
	}
	n.expire(request("copied"))
	follow("NO", "ONE", "connected_slaves:0")
	wantNoTakeover(t, n.lock(request("copied")).Acquire)

	n.expire(request("n"))
	n.expire(request("n"))
	follow(host, port, "connected_slaves:1")
	follow("NO", "ONE", "connected_slaves:0")
	wantNoTakeover(t, n.lock(request("n")).Acquire)
}
