package redlockbackend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

// scriptHook returns a hook that calls h for each script with keys that a client is about to send. The number of keys
// tells which script it is. In a pipeline, the calls of h are nested, and send sends all its commands.
func scriptHook(h func(keys int, send func() error) error) redis.Hook {
	keysOf := func(cmd redis.Cmder) int {
		if cmd.Name() != "evalsha" && cmd.Name() != "eval" {
			return 0
		}
		return cmd.Args()[2].(int)
	}
	around := func(cmd redis.Cmder, send func() error) error {
		if keys := keysOf(cmd); keys > 0 {
			return h(keys, send)
		}
		return send()
	}
	return redistest.Hook{
		Command: func(_ context.Context, cmd redis.Cmder, send func() error) error { return around(cmd, send) },
		Pipeline: func(_ context.Context, cmds []redis.Cmder, send func() error) error {
			for _, cmd := range cmds {
				inner := send
				send = func() error { return around(cmd, inner) }
			}
			return send()
		},
	}
}

const (
	acquireKeys = 4
	releaseKeys = 3
)

// openWithScripts returns a driver on n nodes that have already loaded its scripts.
func openWithScripts(t *testing.T, n int) *testDriver {
	t.Helper()
	r := openNodes(t, n)
	r.warmUp()
	r.mustRelease(r.mustAcquireOnAll(testbed.Name(t) + "-first"))
	r.group.Wait() // so that later hooks see no request for that lock
	return r
}

// endingCtx simulates a context that is just ending: Err already returns an error, but Done
// is not closed yet.
type endingCtx struct {
	context.Context
	ending atomic.Bool
}

func (c *endingCtx) Err() error {
	if c.ending.Load() {
		return context.Canceled
	}
	return c.Context.Err()
}

// Acquire may return ErrHeld only if the attempt has left nothing at the nodes. If the context
// ends during the cleanup, Acquire must return another error, after which the core calls
// Release.
func TestErrHeldLeavesNothing(t *testing.T) {
	// The rival has two of three nodes, so the attempt gets only the third.
	split := func(t *testing.T) (*testDriver, driver.Request) {
		r := openWithScripts(t, 3)
		req := request(testbed.Name(t))
		r.occupy(0, req.Name)
		r.occupy(1, req.Name)
		return r, req
	}
	check := func(t *testing.T, r *testDriver, req driver.Request, err error) {
		t.Helper()
		if err == nil {
			t.Fatal("acquired")
		}
		if n := r.countNodes(req.Name, req.Owner); n > 0 && errors.Is(err, driver.ErrHeld) {
			t.Errorf("%d nodes have the lock after %v", n, err)
		}
	}
	t.Run("context ends before the cleanup", func(t *testing.T) {
		r, req := split(t)
		ctx := &endingCtx{Context: t.Context()}
		r.nodes[2].Client.(*redis.Client).AddHook(scriptHook(func(keys int, send func() error) error {
			err := send()
			if keys == acquireKeys {
				ctx.ending.Store(true)
			}
			return err
		}))
		_, err := r.NewLock(req).Acquire(ctx)
		check(t, r, req, err)
		eventually(t, "no node has our lock", func() bool { return r.countNodes(req.Name, req.Owner) == 0 })
	})
	t.Run("context ends during the cleanup", func(t *testing.T) {
		r, req := split(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		returned := make(chan struct{})
		r.nodes[2].Client.(*redis.Client).AddHook(scriptHook(func(keys int, send func() error) error {
			if keys == releaseKeys {
				cancel()
				<-returned
			}
			return send()
		}))
		_, err := r.NewLock(req).Acquire(ctx)
		check(t, r, req, err)
		close(returned)
		if !errors.Is(err, context.Canceled) {
			t.Errorf("Acquire: %v", err)
		}
		eventually(t, "no node has our lock", func() bool { return r.countNodes(req.Name, req.Owner) == 0 })
	})
}

// If the context ends while the requests are in the network, Acquire still releases the lock
// in the background. The core may repeat Acquire instead of calling Release. If the second
// attempt were refused before the first requests arrive, nobody else would release the lock.
func TestCleanupAfterContextEnds(t *testing.T) {
	r := openWithScripts(t, 3)
	req := request(testbed.Name(t))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	returned := make(chan struct{})
	var sending, sent sync.WaitGroup
	sending.Add(len(r.nodes))
	sent.Add(len(r.nodes))
	for _, n := range r.nodes {
		n.Client.(*redis.Client).AddHook(scriptHook(func(keys int, send func() error) error {
			if keys == acquireKeys {
				sending.Done()
				<-returned
				defer sent.Done()
			}
			return send()
		}))
	}
	go func() {
		sending.Wait()
		cancel()
	}()
	if _, err := r.NewLock(req).Acquire(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Acquire: %v", err)
	}
	close(returned)
	sent.Wait()
	eventually(t, "no node has our lock", func() bool { return r.countNodes(req.Name, "") == 0 })
}

// After a node has refused a later try, a late request of an earlier try cannot acquire the
// lock there.
func TestEarlierTryArrivesLate(t *testing.T) {
	for what, foreign := range map[string]bool{"held": false, "foreign data": true} {
		t.Run(what, func(t *testing.T) {
			r := openNodes(t, 3)
			r.warmUp()
			l := r.lock(request(testbed.Name(t)))
			name := l.req.Name
			l.unansweredTry()
			for i := range 3 {
				if foreign {
					if err := r.raw[i].HSet(t.Context(), r.layout.Lock(name), "foreign", "data").Err(); err != nil {
						t.Fatal(err)
					}
				} else {
					r.occupy(i, name)
				}
			}
			if _, err := l.Acquire(t.Context()); foreign != task.IsPermanent(err) || foreign == errors.Is(err, driver.ErrHeld) {
				t.Fatalf("second try: %v", err)
			}
			for i, n := range r.nodes {
				r.deleteKey(i, name)
				if v, err := l.acquireOn(n, 1, uint64(time.Now().UnixMicro()/10)); err != nil || v.verdict != "dead" {
					t.Errorf("node %d answers the first try with %+v, %v", i+1, v, err)
				}
			}
		})
	}
}

// If a lock is released before the slow nodes have answered the acquire, it does not stay on
// these nodes, even if the program calls Close at once. If they answer soon, the release
// leaves no tombstone either.
func TestReleaseBeforeAllNodesHaveAnswered(t *testing.T) {
	for _, closes := range []bool{false, true} {
		t.Run(fmt.Sprint("closes=", closes), func(t *testing.T) {
			nodeTimeout := maxWait
			if closes { // the release waits for the answers for half of that time
				tier.Slow(t)
				nodeTimeout = 5 * time.Second
			}
			s := testbed.RedisNodes(t, 5)
			r := open(t, s, testbed.Addrs(s), &Options{NodeTimeout: nodeTimeout})
			r.warmUp()
			answer := make(chan struct{})
			for _, n := range r.nodes[:2] {
				n.Client.(*redis.Client).AddHook(scriptHook(func(keys int, send func() error) error {
					err := send()
					if keys == acquireKeys && !redis.HasErrorPrefix(err, "NOSCRIPT") {
						<-answer
					}
					return err
				}))
			}
			req := request(testbed.Name(t))
			l := r.mustAcquire(req)
			eventually(t, "all nodes have the lock", func() bool { return r.countNodes(req.Name, "") == 5 })
			r.mustRelease(l)
			if closes {
				closed := make(chan error)
				go func() { closed <- r.Close(context.Background()) }()
				eventually(t, "no node has the lock", func() bool { return r.countNodes(req.Name, "") == 0 })
				close(answer)
				if err := <-closed; err != nil {
					t.Error(err)
				}
				return
			}
			close(answer)
			eventually(t, "no node has the lock", func() bool { return r.countNodes(req.Name, "") == 0 })
			for i, c := range r.raw {
				if c.Exists(t.Context(), r.layout.Dead(req.Name, req.Owner)).Val() != 0 {
					t.Errorf("node %d has a tombstone", i+1)
				}
			}
		})
	}
}

// Release does not wait for slow nodes, but Close waits until they have released the lock. So
// a program that ends right after Unlock leaves no lock behind.
func TestCloseWaitsForReleases(t *testing.T) {
	r := openWithScripts(t, 3)
	closing := make(chan struct{})
	r.nodes[2].Client.(*redis.Client).AddHook(scriptHook(func(keys int, send func() error) error {
		if keys == releaseKeys {
			<-closing
		}
		return send()
	}))
	name := testbed.Name(t)
	l := r.mustAcquire(request(name))
	eventually(t, "all nodes have the lock", func() bool { return r.countNodes(name, "") == 3 })
	r.mustRelease(l)
	time.AfterFunc(10*time.Millisecond, func() { close(closing) })
	if err := r.Close(t.Context()); err != nil {
		t.Error(err)
	}
	eventually(t, "no node has the lock", func() bool { return r.countNodes(name, "") == 0 })
}

// A node refuses the lock, but its reply is delayed. In the meantime, a renewal gives the lock
// to this node. When the late refusal arrives, the driver must not conclude that there is
// nothing to release on this node.
func TestLateRefusalAfterRefill(t *testing.T) {
	r := openNodes(t, 3)
	r.warmUp()
	r.group.Wait()
	var seen atomic.Bool // a refill has as many keys as the acquire
	refused, answer := make(chan struct{}), make(chan struct{})
	r.nodes[2].Client.(*redis.Client).AddHook(scriptHook(func(keys int, send func() error) error {
		err := send()
		if keys == acquireKeys && !redis.HasErrorPrefix(err, "NOSCRIPT") && !seen.Swap(true) {
			close(refused)
			<-answer
		}
		return err
	}))
	req := request(testbed.Name(t))
	r.occupy(2, req.Name)
	l := r.mustAcquire(req)
	<-refused
	r.deleteKey(2, req.Name)
	if err := l.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "all nodes have the lock", func() bool { return r.countNodes(req.Name, req.Owner) == 3 })
	close(answer)
	eventually(t, "the refusal has arrived", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.nodes[2].awaited == 0
	})
	r.mustRelease(l)
	eventually(t, "no node has the lock", func() bool { return r.countNodes(req.Name, "") == 0 })
}

// The room for orphans is limited, so it is only for tries that may have reached the node.
func TestUnsentAcquireIsNoOrphan(t *testing.T) {
	s := testbed.RedisNodes(t, 3)
	through := testbed.Addrs(s)
	through[2] = "127.0.0.1:1"
	r := open(t, s, through, nil, noRetries)
	r.mustRelease(r.mustAcquire(request(testbed.Name(t))))
	r.group.Wait()
	if n := len(r.orphans[2].tries); n != 0 {
		t.Errorf("%d orphans for a node that never had a connection", n)
	}
}

// Requests that wait for the same PING fail in any order.
func TestReleaseFailsBeforeItsAcquire(t *testing.T) {
	for granted, want := range map[bool]int{false: 0, true: 1} {
		r := openNodes(t, 1)
		l, n := r.lock(request("n")), r.nodes[0]
		sends := l.beginAcquire(n, 1)
		_, _ = l.endRelease(n, 1, l.beginRelease(n, 1), redisconn.Reply{Err: context.DeadlineExceeded})
		l.endAcquire(n, 1, sends, granted, granted)
		if got := len(r.orphans[0].tries); got != want {
			t.Errorf("%d orphans, want %d; the node has granted the lock: %t", got, want, granted)
		}
	}
}

// Slow nodes may still have the keys of several earlier owners. TryLock must not take them for a
// holder.
func TestTryLockRetriesIfNobodyHasAMajority(t *testing.T) {
	r, name := openWithScripts(t, 5), testbed.Name(t)
	for i, owner := range []string{"a", "a", "b", "b"} {
		r.raw[i].Set(t.Context(), r.layout.Lock(name), "dl1 "+owner+".1 0 0 1 ", ttl)
	}
	r.nodes[4].Client.AddHook(scriptHook(func(keys int, send func() error) error {
		if keys == releaseKeys { // the first try has failed
			r.deleteKey(0, name)
			r.deleteKey(1, name)
		}
		return send()
	}))
	r.mustAcquire(request(name))
}

// A waiter gives up while its first poll has no answer. Its place would hold up later waiters for 3 s.
func TestUnansweredPollLeavesNoPlace(t *testing.T) {
	for what, pollFirst := range map[string]bool{"the reply is late": true, "the release overtakes the poll": false} {
		t.Run(what, func(t *testing.T) {
			r, name := openWithScripts(t, 1), testbed.Name(t)
			r.occupy(0, name)
			ctx, giveUp := context.WithCancel(t.Context())
			defer giveUp()
			released := make(chan struct{})
			r.nodes[0].Client.AddHook(scriptHook(func(keys int, send func() error) error {
				if keys != acquireKeys {
					return send()
				}
				if send = sync.OnceValue(send); pollFirst {
					_ = send() // the second call returns the error
				}
				giveUp()
				<-released
				return send()
			}))
			l := r.lock(waiting(name))
			if _, err := l.Poll(ctx); !errors.Is(err, context.Canceled) {
				t.Errorf("Poll: %v", err)
			}
			l.stopAwaiting()
			if err := l.Release(t.Context()); err != nil && !errors.Is(err, driver.ErrNotHeld) {
				t.Errorf("Release: %v", err)
			}
			close(released)
			r.group.Wait()
			if got := r.queue(0, name); got != nil {
				t.Errorf("%q are left in the queue", got)
			}
		})
	}
}

// A holder keeps its place until the release, and never sends that if it has detached the lock.
func TestRemoveLeavesNoPlace(t *testing.T) {
	holder, waiters := lineUp(t, 1)
	r, w := holder.r, waiters[0]
	holder.leave()
	w.r.mustPoll(w.lock)
	if err := r.Remove(t.Context(), w.req.Name, w.number); err != nil {
		t.Fatal(err)
	}
	r.group.Wait()
	if got := r.queue(0, w.req.Name); got != nil {
		t.Errorf("%q are left in the queue", got)
	}
}
