package redlockbackend

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
	"example.com/distlock/redlockbackend/internal/conn"
)

// openProxied returns a driver that connects to each of n servers through a proxy.
func openProxied(t testing.TB, n int, o *Options, tweak ...func(*redis.Options)) (*testDriver, []*faultproxy.Proxy) {
	t.Helper()
	s := testbed.RedisNodes(t, n)
	ps, through := backendtest.Proxies(t, s)
	r := open(t, s, through, o, append([]func(*redis.Options){noRetries}, tweak...)...)
	t.Cleanup(func() { // so that Close does not wait for nodes
		for _, p := range ps {
			p.Heal()
		}
	})
	return r, ps
}

// deadAddr returns the i-th of several addresses without a server. The port is fixed: another
// test may start a server on a port that was free a moment ago.
func deadAddr(i int) string { return fmt.Sprintf("127.0.0.1:%d", i+1) }

// Two of four nodes can say that a lock is free, but cannot grant it.
func TestPingNeedsAMajority(t *testing.T) {
	for alive, want := range map[int]error{2: distlock.ErrUnavailable, 3: nil} {
		r, ps := openProxied(t, 4, nil)
		c, err := distlock.New(r.backend)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		eventually(t, "the nodes answer", func() bool { return c.Ping(t.Context()) == nil })
		for _, p := range ps[alive:] {
			p.Refuse()
			p.Reset()
		}
		eventually(t, fmt.Sprintf("Ping returns %v with %d nodes", want, alive), func() bool { return errors.Is(c.Ping(t.Context()), want) })
	}
}

// If one node is dead, the driver logs a warning, and locks work.
func TestDeadNode(t *testing.T) {
	const unknownHost = "no..host:6379" // the resolver refuses the empty label without asking a name server
	for what, addr := range map[string]string{"refuses": deadAddr(0), "has no address": unknownHost} {
		t.Run(what, func(t *testing.T) {
			s := testbed.RedisNodes(t, 2)
			r := open(t, s, []string{addr, s[0].Addr(), s[1].Addr()}, nil, noRetries)
			if err := r.check(); err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(fmt.Sprint(r.warnings), "node 1 ") {
				t.Errorf("warnings %q, want one about the dead node", r.warnings)
			}
			g := r.mustAcquire(request(testbed.Name(t)))
			if err := g.Renew(t.Context()); err != nil {
				t.Error(err)
			}
			r.mustRelease(g)
		})
	}
}

// Check waits only briefly for a silent node if the others have failed. The clock of this test is virtual, and hooks
// stand for the nodes.
func TestCheckWithoutMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, nil, []string{deadAddr(0), deadAddr(1), deadAddr(2)}, &Options{NodeTimeout: defaultTimeouts})
		r.breakNode(0)
		r.breakNode(1)
		silent := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		r.nodes[2].Client.AddHook(redistest.Hook{
			Command:  func(ctx context.Context, _ redis.Cmder, _ func() error) error { return silent(ctx) },
			Pipeline: func(ctx context.Context, _ []redis.Cmder, _ func() error) error { return silent(ctx) },
		})
		began := time.Now()
		err := r.check()
		if q, took := wantQuorum(t, err, false), time.Since(began); len(q.Failed) != 3 || took != conn.SlowAnswer {
			t.Errorf("Check: %v after %v", err, took)
		}
		if errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v is a timeout, although an answer of the silent node would not have helped", err)
		}
	})
}

// A node counts as silent from its first request without an answer until it answers again. A
// node that answers with an error is not silent.
func TestSilentNode(t *testing.T) {
	r, ps := openProxied(t, 3, nil)
	r.warmUp()
	name := testbed.Name(t)
	if err := r.raw[1].Set(t.Context(), r.layout.Lock(name), "data", 0).Err(); err != nil {
		t.Fatal(err)
	}
	ps[0].Refuse()
	ps[0].Reset()
	if _, err := r.NewLock(request(name)).Acquire(t.Context()); err == nil {
		t.Error("acquired the lock with one node of three")
	}
	eventually(t, "the node that refuses connections is silent", r.nodes[0].Silent)
	if r.nodes[1].Silent() || r.nodes[2].Silent() {
		t.Error("a node that answers counts as silent")
	}
	ps[0].Heal()
	eventually(t, "the node is no longer silent", func() bool {
		r.mustRelease(r.mustAcquire(request(name + "-2")))
		return !r.nodes[0].Silent()
	})
}

// Three of five nodes have the lock, and one of them dies. Release succeeds when the other two
// have removed the lock, since no majority has it any more.
func TestReleaseAfterDeathOfANode(t *testing.T) {
	for fault, kill := range map[string]func(*testDriver, []*faultproxy.Proxy){
		"refuses": func(_ *testDriver, ps []*faultproxy.Proxy) { ps[2].Refuse(); ps[2].Reset() },
		"silent":  func(r *testDriver, ps []*faultproxy.Proxy) { r.cut(2, ps) },
	} {
		t.Run(fault, func(t *testing.T) {
			r, ps := openProxied(t, 5, &Options{NodeTimeout: forever}, readTimeout(forever))
			r.warmUp()
			req := request(testbed.Name(t))
			r.occupy(0, req.Name)
			r.occupy(1, req.Name)
			l := r.mustAcquire(req)
			r.group.Wait()
			l.acquired = time.Time{} // a precheck would wait for the silent node
			kill(r, ps)
			expect.NoError(t, wantNoWait(t, l.Release))
		})
	}
}

// If two of five nodes are dead and the others split the vote, a waiter that loses gets ErrHeld and
// not a QuorumError. So it waits for the release instead of retrying after an error.
func TestSplitVoteWithDeadNodes(t *testing.T) {
	r, ps := openProxied(t, 5, nil)
	r.warmUp()
	ps[0].Refuse()
	ps[0].Reset()
	r.cut(1, ps)
	name := testbed.Name(t)
	r.occupy(2, name)
	for rivals := 2; rivals <= 3; rivals++ {
		r.occupy(1+rivals, name)
		req := waiting(name)
		if h := r.wantHeld(req); h.Remaining <= 0 || h.Remaining > ttl/2 && rivals < 3 {
			t.Errorf("remaining %v with %d nodes of a rival", h.Remaining, rivals)
		}
		for i := 2; i < 5; i++ {
			if strings.HasPrefix(r.value(i, name).Owner, req.Owner) {
				t.Errorf("node %d still has the refused attempt", i+1)
			}
		}
	}
}

// After a split vote, an attempt does not wait for silent nodes. Otherwise it would block its
// own nodes for the other contenders.
func TestSplitVoteDoesNotWaitForSilentNodes(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 5, &Options{NodeTimeout: forever}, readTimeout(forever))
	r.warmUp()
	r.occupy(0, "n")
	r.cut(3, ps)
	r.cut(4, ps)
	_, err := r.acquireWithoutWait()
	wantQuorum(t, err, false)
}

// If too many nodes are dead, Check and Acquire return a QuorumError that names them.
func TestNoQuorum(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ n, dead int }{{2, 1}, {4, 2}, {5, 3}, {1, 1}} {
		t.Run(fmt.Sprintf("%d of %d dead", c.dead, c.n), func(t *testing.T) {
			s := testbed.RedisNodes(t, c.n)
			through := testbed.Addrs(s)
			for i := range c.dead {
				through[i] = deadAddr(i)
			}
			r := open(t, s, through, nil, noRetries) // on a busy machine, go-redis's retries outlast Check
			err := r.check()
			q := wantQuorum(t, err, false)
			if len(q.Failed) != c.dead || q.Quorum != c.n/2+1 || q.Nodes != c.n {
				t.Errorf("%+v", q)
			}
			for _, f := range q.Failed {
				if !errors.Is(f, syscall.ECONNREFUSED) {
					t.Errorf("the address has no server, but the error is %v", f)
				}
			}
			name := testbed.Name(t)
			_, err = r.NewLock(request(name)).Acquire(t.Context())
			q = wantQuorum(t, err, false)
			if len(q.Failed) != c.dead || q.Failed[0].Index != 0 || q.Agreed != c.n-c.dead {
				t.Errorf("%+v", q)
			}
			if _, ok := errors.AsType[NodeError](err); !ok {
				t.Errorf("no NodeError in %v", err)
			}
			live := r.raw[c.dead:]
			eventually(t, "no live node has the lock", func() bool {
				for i := range live {
					if r.value(c.dead+i, name).Owner != "" {
						return false
					}
				}
				return true
			})
		})
	}
}

// A node that does not answer does not slow down the others, whether it has ever answered or not. When it answers
// again, it takes part again.
func TestSilentNodeDelaysNothing(t *testing.T) {
	for _, hasAnswered := range []bool{false, true} {
		r, ps := openProxied(t, 5, &Options{NodeTimeout: forever}, readTimeout(forever))
		if hasAnswered {
			r.warmUp()
		}
		ps[0].Cut()
		r.useWithoutWait()
		ps[0].Heal()
		r.mustAcquireOnAll("later")
	}
}

// useWithoutWait acquires, renews and releases a lock several times; see wantNoWait.
func (r *testDriver) useWithoutWait() {
	r.t.Helper()
	defer func() { r.clock = time.Now }()
	for range 10 {
		// After a stall, the nodes would reject the time as a number, and the round would rightly wait for the remaining
		// node. Their counter + 1 they accept at any time.
		ahead := time.Now().Add(time.Hour)
		r.clock = func() time.Time { return ahead }
		for _, node := range r.raw {
			expect.NoError(r.t, node.Set(r.t.Context(), r.layout.Clock("n"), ahead.UnixMicro()/10-1, 0).Err())
		}
		l, err := r.acquireWithoutWait()
		expect.NoError(r.t, err)
		expect.NoError(r.t, wantNoWait(r.t, l.Renew))
		expect.NoError(r.t, wantNoWait(r.t, l.Release))
	}
}

// If it is unknown whether one lock of a batch still exists, the others are renewed.
func TestRenewAllWithUnknownOutcome(t *testing.T) {
	r, ps := openProxied(t, 5, nil)
	intact, damaged := request(testbed.Name(t)+"-1"), request(testbed.Name(t)+"-2")
	locks := []driver.Lock{r.mustAcquire(intact).lock, r.mustAcquire(damaged).lock}
	eventually(t, "all nodes have both locks", func() bool { return r.countNodes(intact.Name, "")+r.countNodes(damaged.Name, "") == 10 })
	for _, p := range ps[3:] {
		p.Refuse()
		p.Reset()
	}
	r.deleteKey(0, damaged.Name)
	r.occupy(0, damaged.Name)
	errs := r.RenewAll(t.Context(), locks)
	if errs[0] != nil {
		t.Errorf("renewal of the intact lock: %v", errs[0])
	}
	q := wantQuorum(t, errs[1], false)
	if q.Agreed != 2 || q.Held != 1 || len(q.Failed) != 2 {
		t.Error(q)
	}
}

// If a majority of the nodes is silent, Acquire and Release fail after their timeouts, and
// Acquire fails at once if its context has ended.
func TestMajoritySilent(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 5, &Options{NodeTimeout: 50 * time.Millisecond}, readTimeout(forever))
	r.warmUp()
	g := r.mustAcquire(request(testbed.Name(t)))
	for _, p := range ps[:3] {
		p.Cut()
	}
	_, err := r.acquireWithoutWait()
	if q := wantQuorum(t, err, false); len(q.Failed) < 3 || q.Failed[2].Index != 2 { // the others may be late, too
		t.Error(q)
	}
	wantQuorum(t, wantNoWait(t, g.Release), false)
	ctx, cancel := context.WithCancelCause(t.Context())
	cause := errors.New("canceled by the test")
	cancel(cause)
	if _, err := r.NewLock(request(testbed.Name(t))).Acquire(ctx); !errors.Is(err, cause) {
		t.Errorf("Acquire with an ended context: %v", err)
	}
	for _, p := range ps {
		p.Heal()
	}
	// The first Release has removed the lock from some nodes, but their replies were lost.
	// These nodes count when Release is repeated.
	eventually(t, "the release is confirmed", func() bool { return g.Release(t.Context()) == nil })
}

// The error becomes part of a loss, and programs tend to ignore errors that match context.Canceled.
func TestRenewalThatTimesOutIsNotCanceled(t *testing.T) {
	r, ps := openProxied(t, 3, nil)
	r.warmUp()
	g := r.mustAcquire(request(testbed.Name(t)))
	for _, p := range ps {
		p.Cut()
		defer p.Heal()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if err := g.Renew(ctx); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		t.Errorf("Renew: %v, want a timeout", err)
	}
}

// The error is a timeout, whether the driver or go-redis gives up first.
func TestSilenceIsTimeout(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	var wg sync.WaitGroup // the calls only wait
	defer wg.Wait()
	for _, limit := range []time.Duration{300 * time.Millisecond, ttl} {
		r, ps := openProxied(t, 3, &Options{NodeTimeout: patientTimeout}, readTimeout(limit))
		c, ctx := r.client(distlock.WithReleaseTimeout(time.Second)), t.Context()
		lock := func(name string, opts ...distlock.LockOption) *distlock.Lock {
			l, err := c.Lock(ctx, name, opts...)
			if err != nil {
				t.Fatal(err)
			}
			return l
		}
		renewed, unlocked, lost := lock("renewed", distlock.WithTTL(8*time.Second)), lock("unlocked"), lock("lost", distlock.WithTTL(time.Second))
		for _, p := range ps {
			p.Cut()
		}
		t.Cleanup(func() { // before the Client closes
			for _, p := range ps {
				p.Heal()
			}
		})
		for op, call := range map[string]func() error{
			"TryLock":     func() error { _, err := c.TryLock(ctx, "free"); return err },
			"Inspect":     func() error { _, err := c.Inspect(ctx, "free"); return err },
			"ForceUnlock": func() error { return c.ForceUnlock(ctx, "free", lost.Token()) },
			"Forget":      func() error { _, err := c.Forget(ctx, "free"); return err },
			"Locks":       func() error { return lastError(c.Locks(ctx, "")) },
			"Marks":       func() error { return lastError(c.Marks(ctx, "")) },
			"Renew":       func() error { return renewed.Renew(ctx) },
			"Unlock":      unlocked.Unlock,
			"loss":        func() error { <-lost.Lost(); return lost.Err() },
		} {
			wg.Go(func() {
				err := call()
				if errors.Is(err, context.Canceled) || !errors.Is(err, context.DeadlineExceeded) && op != "loss" {
					t.Errorf("%s with a ReadTimeout of %v: %v, want a timeout", op, limit, err)
				}
			})
		}
	}
}

func lastError[T any](list iter.Seq2[T, error]) (last error) {
	for _, err := range list {
		last = err
	}
	return last
}

// If the replies to an acquire are lost, the lock is removed from these nodes.
func TestLostReplies(t *testing.T) {
	r, ps := openProxied(t, 3, nil)
	r.mustAcquireOnAll("loads the script")
	name := testbed.Name(t)
	r.occupy(0, name)
	ps[1].FailReplies(1)
	ps[2].FailReplies(1)
	req := request(name)
	_, err := r.NewLock(req).Acquire(t.Context())
	q := wantQuorum(t, err, false)
	if q.Held != 1 || q.Agreed != 0 || len(q.Failed) != 2 {
		t.Errorf("%+v", q)
	}
	eventually(t, "no node has our lock", func() bool { return r.countNodes(name, req.Owner) == 0 })
	if r.countNodes(name, "a-rival") != 1 {
		t.Error("the rival has lost its node")
	}
}

// Acquire returns ErrHeld for a lock that is held, even if the cleanup of the attempt fails.
func TestErrHeldAfterFailedCleanup(t *testing.T) {
	r, ps := openProxied(t, 3, nil)
	r.warmUp()
	name := testbed.Name(t)
	r.occupy(0, name)
	r.occupy(1, name)
	ps[2].CutReplies()
	r.silence(2)
	req := request(name)
	for range 3 {
		req.Owner = newOwner()
		r.wantHeld(req)
	}
	ps[2].Heal()
	r.group.Wait()
	eventually(t, "no node has our lock", func() bool { return r.countNodes(name, "") == 2 })
}

// go-redis repeats a request if the reply is lost. The second copy of an acquire finds the
// lock of the first copy, and must succeed nevertheless.
func TestLibraryRetries(t *testing.T) {
	s := testbed.RedisNodes(t, 3)
	ps, through := backendtest.Proxies(t, s)
	r := open(t, s, through, nil) // openProxied would disable retries
	name := testbed.Name(t)
	r.mustRelease(r.mustAcquire(request(name))) // loads the scripts
	r.group.Wait()
	for _, p := range ps {
		p.FailReplies(1)
	}
	req := request(name)
	g := r.mustAcquire(req)
	if n := r.countNodes(name, req.Owner); n < 2 {
		t.Errorf("%d nodes have the lock", n)
	}
	r.mustRelease(g)
	r.group.Wait()
	dead := 0
	for _, c := range r.raw {
		dead += int(c.Exists(t.Context(), r.layout.Dead(name, req.Owner)).Val())
	}
	if dead < 2 {
		t.Errorf("%d nodes have a tombstone, want one wherever a late copy may arrive", dead)
	}
	eventually(t, "no node has the lock", func() bool { return r.countNodes(name, "") == 0 })

	g = r.mustAcquireOnAll(name)
	for _, p := range ps {
		p.FailReplies(1)
	}
	r.mustRelease(g) // the second copy finds no lock, but the lock was not lost
	eventually(t, "no node has the lock", func() bool { return r.countNodes(name, "") == 0 })
}

// Requests that are delayed until after Release do not acquire the lock.
func TestLateRequests(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 5, &Options{NodeTimeout: 50 * time.Millisecond})
	r.warmUp()
	name := testbed.Name(t)
	// Load the scripts, or the late requests would only get NOSCRIPT.
	r.mustRelease(r.mustAcquireOnAll(name + "-first"))
	r.group.Wait()
	for _, p := range ps[:3] {
		p.CutRequests()
	}
	l := r.NewLock(request(name))
	_, err := l.Acquire(t.Context())
	wantQuorum(t, err, false)
	wantQuorum(t, l.Release(t.Context()), false)
	for _, p := range ps {
		p.Heal()
	}
	// Release would return after a majority, and on a busy machine another node can exceed the short timeout.
	eventually(t, "all nodes have confirmed the release", func() bool {
		had := count(t.Context(), l.(*lock).releaseRound(), nil)
		return had.yes+had.no == len(ps)
	})
	r.group.Wait() // now no request is in the network
	if n := r.countNodes(name, ""); n > 0 {
		t.Errorf("%d nodes have the lock", n)
	}
	r.mustRelease(r.mustAcquire(request(name)))
}

// A release waits longer than NodeTimeout for a slow majority, since that does not shorten a
// TTL. It does not wait for the other nodes.
func TestReleaseWithSlowNodes(t *testing.T) {
	tier.Slow(t)
	const nodeTimeout = 100 * time.Millisecond
	r, ps := openProxied(t, 5, &Options{NodeTimeout: nodeTimeout}, readTimeout(5*time.Second))
	r.warmUp()
	acquire := func(name string) heldLock {
		t.Helper()
		g := r.mustAcquire(request(name))
		eventually(t, "all nodes have the lock", func() bool { return r.countNodes(name, "") == 5 })
		return g
	}
	bounded, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	name := testbed.Name(t)
	g := acquire(name)
	for _, p := range ps[:3] {
		p.Delay(nodeTimeout) // delays the request, and then the reply
	}
	if err := g.Release(bounded); err != nil {
		t.Errorf("Release from a slow majority: %v", err)
	}
	if n := r.countNodes(name, ""); n > 2 {
		t.Errorf("%d nodes have the released lock", n)
	}
	for _, p := range ps {
		p.Heal()
	}

	// Release does not wait for a silent minority, which releases the lock later.
	name += "-2"
	g = acquire(name)
	for _, p := range ps[:2] {
		p.CutRequests()
	}
	start := time.Now()
	if err := g.Release(t.Context()); err != nil {
		t.Errorf("Release with a silent minority: %v", err)
	}
	if took := time.Since(start); took > 3*time.Second {
		t.Errorf("Release with a silent minority took %v", took)
	}
	if n := r.countNodes(name, ""); n != 2 {
		t.Errorf("%d nodes have the lock, want the 2 whose requests are delayed", n)
	}
	rival := open(t, nil, r.addrs(), &Options{Prefix: r.opt.Prefix})
	next := rival.mustAcquire(request(name))
	for _, p := range ps[:2] {
		p.Heal()
	}
	eventually(t, "the late nodes have released the lock", func() bool { return r.countNodes(name, g.req.Owner) == 0 })
	rival.mustRelease(next)
}

// A node that cannot be reached during a release removes the lock when it answers again, and
// not only when the TTL has passed.
func TestReleaseWithUnreachableNodes(t *testing.T) {
	r, ps := openProxied(t, 5, nil)
	name := testbed.Name(t)
	g := r.mustAcquireOnAll(name)
	for _, p := range ps[:2] {
		p.Refuse()
		p.Reset()
	}
	r.mustRelease(g)
	r.group.Wait()
	if n := r.countNodes(name, ""); n != 2 {
		t.Errorf("%d nodes have the lock, want the 2 that cannot be reached", n)
	}
	for _, p := range ps {
		p.Heal()
	}
	eventually(t, "all nodes are free", func() bool {
		r.mustRelease(r.mustAcquire(request(name + "-2")))
		return r.countNodes(name, "") == 0
	})
}

// A renewal waits longer than NodeTimeout for a slow majority. It does not wait for the other
// nodes.
func TestRenewalWithSlowNodes(t *testing.T) {
	const nodeTimeout = 50 * time.Millisecond
	r, ps := openProxied(t, 3, &Options{NodeTimeout: nodeTimeout}, readTimeout(forever))
	r.warmUp()
	g := r.mustAcquireOnAll(testbed.Name(t))
	g.req.TTL = forever
	ps[0].Cut()
	for _, p := range ps[1:] {
		p.Delay(nodeTimeout)
	}
	if err := wantNoWait(t, g.Renew); err != nil {
		t.Errorf("renewal by a slow majority: %v", err)
	}
}

// Two of three nodes have the lock, but the node without it answers first. So the renewal must
// wait for the slowest node.
func TestRenewalWaitsForSlowestNode(t *testing.T) {
	const nodeTimeout = 50 * time.Millisecond
	r, ps := openProxied(t, 3, &Options{NodeTimeout: nodeTimeout})
	r.warmUp()
	g := r.mustAcquireOnAll(testbed.Name(t))
	ps[1].Delay(nodeTimeout * 2 / 5) // each way
	ps[2].Delay(nodeTimeout * 3 / 5)
	r.deleteKey(0, g.req.Name)
	eventually(t, "a renewal is confirmed", func() bool { return g.Renew(t.Context()) == nil })
	eventually(t, "the first node has the lock again", func() bool { return r.value(0, g.req.Name).Owner != "" })
}

// Close does not wait until the Redis client gives up on a silent node.
func TestCloseWithSilentNode(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 5, &Options{NodeTimeout: defaultTimeouts}, readTimeout(forever))
	r.warmUp()
	g := r.mustAcquireOnAll("renewed")
	g.req.TTL = forever
	ps[0].Cut()
	expect.NoError(t, g.Renew(t.Context()))
	r.mustAcquire(request("acquired"))
	expect.NoError(t, wantNoWait(t, r.Close))
}

// A node that has never passed the check has no lock of this client. It gets none after Close either.
func TestCloseSkipsNodeThatNeverAnswered(t *testing.T) {
	r, ps := openProxied(t, 3, &Options{NodeTimeout: forever}, readTimeout(forever))
	r.cut(0, ps)
	name := testbed.Name(t)
	g := r.mustAcquire(lasting(name))
	r.mustRelease(g)
	if err := wantNoWait(t, r.Close); err != nil {
		t.Fatalf("Close: %v", err)
	}
	ps[0].Heal()
	eventually(t, "the acquire has a result", func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.nodes[0].awaited == 0
	})
	if n := r.countNodes(name, ""); n > 0 {
		t.Errorf("%d nodes have the lock", n)
	}
}

// Such a node may have the lock of another client, though.
func TestCloseWaitsForRemove(t *testing.T) {
	r, ps := openProxied(t, 3, nil)
	name := testbed.Name(t)
	g := r.peer().mustAcquireOnAll(name)
	r.cut(0, ps)
	if err := r.Remove(t.Context(), name, g.Number); err != nil {
		t.Fatal(err)
	}
	ps[0].Delay(5 * time.Millisecond)
	ps[0].Uncut()
	if err := r.Close(t.Context()); err != nil {
		t.Error(err)
	}
	if n := r.countNodes(name, ""); n > 0 {
		t.Errorf("%d nodes have the lock", n)
	}
}

func TestServersRefuseConnections(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	backendtest.RunOutages(t, testbed.RedisNodes(t, 3), func(t *testing.T, addrs []string, prefix string, opts ...distlock.Option) (*distlock.Client, error) {
		clients := newClients(addrs)
		t.Cleanup(func() { closeAll(clients) })
		return New(clients, &Options{Prefix: prefix, NodeTimeout: patientTimeout}, opts...)
	})
}
