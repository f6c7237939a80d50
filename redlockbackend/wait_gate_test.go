package redlockbackend

import (
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// waiting returns the request of a caller that waits.
func waiting(name string) driver.Request {
	req := request(name)
	req.Waits = true
	return req
}

// publish announces a release on node i.
func (r *testDriver) publish(i int, name, owner string) {
	r.t.Helper()
	if err := r.raw[i].Publish(r.t.Context(), r.layout.Hints(name), owner+" "+name).Err(); err != nil {
		r.t.Fatal(err)
	}
}

// subscription calls f with the subscription to name.
func (r *testDriver) subscription(name string, f func(*subscription)) {
	r.subscriptions.visit(name, f)
}

func (r *testDriver) hasGate(name string, i int) (has bool) {
	r.subscription(name, func(s *subscription) { has = s.gate.node == r.nodes[i] })
	return has
}

// subscribeOnAll returns when all nodes have confirmed the subscription.
func (r *testDriver) subscribeOnAll(name string) <-chan struct{} {
	r.t.Helper()
	released := r.mustSubscribe(name)
	r.group.Wait() // for the confirmations of the slower nodes
	return released
}

// subscribeWithGate subscribes to name, and makes node 0 its gate.
func (r *testDriver) subscribeWithGate(name string) <-chan struct{} {
	r.t.Helper()
	released := r.subscribeOnAll(name)
	r.publish(0, name, "earlier.1*")
	r.keepGate(name)
	return released
}

// keepGate waits until node 0 is the gate, and lets it stay that even on a busy machine.
func (r *testDriver) keepGate(name string) {
	r.t.Helper()
	eventually(r.t, "node 0 is the gate", func() bool { return r.hasGate(name, 0) })
	r.subscription(name, func(s *subscription) { s.gate.named = time.Now().Add(ttl) })
	r.group.Wait()
	eventually(r.t, "the gate answers", func() bool { return r.check() == nil && !r.nodes[0].Silent() })
}

// Clients that list the nodes in different orders learn of the same gate. It is a node on which
// the holder had the lock.
func TestGateIsAgreed(t *testing.T) {
	s, name := testbed.RedisNodes(t, 4), testbed.Name(t)
	a := open(t, s, testbed.Addrs(s), nil)
	reversed := testbed.Addrs(s)
	slices.Reverse(reversed)
	b := open(t, nil, reversed, &a.opt)
	a.subscribeOnAll(name)
	b.subscribeOnAll(name)
	a.occupy(0, name)
	l := a.mustAcquire(request(name))
	a.mustRelease(l)
	eventually(t, "both have the holder's gate", func() bool { return a.hasGate(name, l.nextGate.Index) && b.hasGate(name, 3-l.nextGate.Index) })
}

// A waiter that passes the gate gets the lock on all nodes.
func TestGateGrants(t *testing.T) {
	r, name := openNodes(t, 3), testbed.Name(t)
	r.subscribeWithGate(name)
	l := r.mustPoll(r.lock(waiting(name)))
	eventually(t, "all nodes have granted the lock once", func() bool { return l.grants() == 3 })
}

// The gate answers first, but must not stay the gate: the client nearest to it would always win.
func TestGateMoves(t *testing.T) {
	r, name := openNodes(t, 3), testbed.Name(t)
	r.subscribeWithGate(name)
	for range 40 {
		l := r.mustPoll(r.lock(waiting(name)))
		if l.nextGate != r.nodes[0] {
			return
		}
		r.mustRelease(l)
		r.group.Wait()
		r.subscription(name, func(s *subscription) { s.free = false })
	}
	t.Error("40 holders in a row have kept the gate")
}

// The gate costs a round trip, so it is not asked about a name that was free at the last try.
func TestGateOnlyForBusyNames(t *testing.T) {
	r, name := openNodes(t, 3), testbed.Name(t)
	r.subscribeWithGate(name)
	r.mustRelease(r.mustPoll(r.lock(waiting(name))))
	r.keepGate(name)
	r.occupy(0, name) // the gate would now refuse
	r.mustPoll(r.lock(waiting(name)))
	r.group.Wait()

	refused := r.lock(waiting(name))
	r.wantRefused(refused)
	r.mustRelease(refused)
	r.keepGate(name)
	for _, c := range r.raw[1:] {
		c.Del(t.Context(), r.layout.Lock(name))
	}
	r.wantRefused(r.lock(waiting(name))) // only the gate has a key
}

// A waiter that the gate refuses asks no other node. But a key that stays on the gate refuses it
// only once.
func TestGateRefuses(t *testing.T) {
	r, name := openNodes(t, 3), testbed.Name(t)
	r.subscribeWithGate(name)
	r.occupy(0, name)
	l := r.lock(waiting(name))
	if left := r.wantRefused(l).Remaining; left <= 0 || left > ttl/4 {
		t.Errorf("remaining %v, want at most the timeout of a round", left)
	}
	r.group.Wait()
	for i, c := range r.raw {
		if c.Exists(t.Context(), r.layout.Clock(name), r.layout.Lock(name)).Val() != 0 && i != 0 {
			t.Errorf("node %d was asked", i+1)
		}
	}
	r.mustPoll(l)
	r.group.Wait()
	r.mustRelease(l)
	eventually(t, "the gate has moved", func() bool { return !r.hasGate(name, 0) })
}

// Lock asks the gate first, and TryLock does not.
func TestOnlyWaitersAskGate(t *testing.T) {
	tier.Slow(t)
	for _, waits := range []bool{false, true} {
		r, name := openNodes(t, 3), testbed.Name(t)
		c, err := distlock.New(r.backend)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		r.subscribeWithGate(name)
		r.occupy(0, name)
		acquire := c.TryLock
		if waits {
			acquire = c.Lock
		}
		if _, err := acquire(t.Context(), name); err != nil {
			t.Errorf("waits=%v: a key on the gate blocks a free lock: %v", waits, err)
		}
		if again := strings.HasSuffix(r.value(1, name).Owner, ".2"); again != waits {
			t.Errorf("waits=%v, but refused by the gate: %v", waits, again)
		}
	}
}

// A repeated Poll does not stop at the gate, since it must release the keys of the earlier try.
func TestGateAfterEarlierTry(t *testing.T) {
	r, name := openNodes(t, 3), testbed.Name(t)
	r.subscribeWithGate(name)
	l := r.mustPoll(r.lock(waiting(name)))
	r.group.Wait()
	r.occupy(0, name)
	r.occupy(1, name)
	r.subscription(name, func(s *subscription) { s.notify(wokenWithAll) })
	if _, err := l.Poll(t.Context()); err == nil || strings.HasPrefix(r.value(2, name).Owner, l.req.Owner) {
		t.Errorf("Poll: %v; the last node has %+v", err, r.value(2, name))
	}
}

// If the gate fails, the same attempt gets the lock from the other nodes.
func TestGateFails(t *testing.T) {
	for fault, kill := range map[string]func(*faultproxy.Proxy){
		"refuses":      func(p *faultproxy.Proxy) { p.Refuse(); p.Reset() },
		"silent":       (*faultproxy.Proxy).Cut,
		"answers late": (*faultproxy.Proxy).CutReplies,
	} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			r, ps := openProxied(t, 3, nil)
			name := testbed.Name(t)
			r.subscribeWithGate(name)
			kill(ps[0])
			req := waiting(name)
			req.TTL = 8 * time.Second // the attempt waits for the gate for a sixteenth of that
			r.mustRelease(r.mustPoll(r.lock(req)))
			eventually(t, "the gate has moved", func() bool { return !r.hasGate(name, 0) })
			ps[0].Heal()
			r.group.Wait()
			if n := r.countNodes(name, ""); n > 0 {
				t.Errorf("%d nodes have the released lock", n)
			}
		})
	}
}

// A gate that did not answer the previous request is not asked first.
func TestSilentGateIsSkipped(t *testing.T) {
	r, name := openNodes(t, 3), testbed.Name(t)
	r.subscribeWithGate(name)
	r.occupy(0, name)
	r.silence(0)
	r.mustPoll(r.lock(waiting(name)))
}

// After a release has woken all waiters, they ask the gate first. Otherwise they would split the vote.
func TestAllWokenAskGate(t *testing.T) {
	r, name := openNodes(t, 3), testbed.Name(t)
	released := r.subscribeWithGate(name)
	r.occupy(0, name)
	l := r.lock(waiting(name))
	r.wantRefused(l)
	r.publish(1, name, "holder.1")
	r.publish(2, name, "holder.1")
	wantNotified(t, released)
	r.wantRefused(l)
}

// A gate that has become slow, or that some waiters do not know, does not stay for long.
func TestOldGateIsReplaced(t *testing.T) {
	r, name := openNodes(t, 3), testbed.Name(t)
	released := r.subscribeWithGate(name)
	r.subscription(name, func(s *subscription) { s.gate.named = time.Now().Add(-gateLife) })
	r.mustRelease(r.mustPoll(r.lock(waiting(name))))
	wantNotified(t, released)
}

// Waiters are notified again if the gate releases the lock after the majority.
func TestLateGateNotifies(t *testing.T) {
	r, name := openNodes(t, 3), testbed.Name(t)
	released := r.subscribeWithGate(name)
	r.publish(1, name, "holder.1")
	r.publish(2, name, "holder.1")
	wantNotified(t, released)
	r.publish(0, name, "holder.1*")
	wantNotified(t, released)
}
