package redlockbackend

import (
	"errors"
	"testing"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
)

// A node that has lost a lock gets it back after a majority has renewed the lock.
func TestRefill(t *testing.T) {
	r := openNodes(t, 5)
	name := testbed.Name(t)
	req := request(name)
	g := r.mustAcquire(req)
	eventually(t, "all nodes have the lock", func() bool { return r.countNodes(name, req.Owner) == 5 })
	r.deleteKey(0, name)
	if err := r.raw[0].Del(t.Context(), r.layout.Clock(name)).Err(); err != nil {
		t.Fatal(err)
	}
	r.deleteKey(1, name)
	r.occupy(1, name)
	if err := g.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the node has the lock again", func() bool { return r.countNodes(name, req.Owner) == 4 })
	if r.value(1, name).Owner != "a-rival.1" {
		t.Error("a refill overwrote another owner's lock")
	}
	v := r.value(0, name)
	if v.Number != g.Number || v.Metadata != req.Metadata || v.TTL != ttl {
		t.Errorf("refilled value %+v", v)
	}
	if left := r.raw[0].PTTL(t.Context(), r.layout.Lock(name)).Val(); left > ttl-drift(ttl) || left < ttl/2 {
		t.Errorf("refilled for %v of %v", left, ttl)
	}
	if n, _ := r.raw[0].Get(t.Context(), r.layout.Clock(name)).Uint64(); n < g.Number {
		t.Errorf("the node's counter is %d, want at least the number of the lock, %d", n, g.Number)
	}
	// Of the nodes that have the lock, only the refilled one and another one remain. So no
	// majority can renew the lock, and no node may get it back.
	r.deleteKey(2, name)
	r.deleteKey(3, name)
	r.occupy(3, name)
	if err := g.Renew(t.Context()); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("renewal by two nodes of five: %v", err)
	}
	if n := r.countNodes(name, req.Owner); n != 2 {
		t.Errorf("%d nodes have the lock, want 2: a node got it back without a renewal by a majority", n)
	}
	if err := g.Release(t.Context()); !errors.Is(err, driver.ErrNotHeld) {
		t.Error(err)
	}
}

// A refill that arrives after the release does not bring the lock back.
func TestRefillAfterRelease(t *testing.T) {
	r := openNodes(t, 5)
	name := testbed.Name(t)
	l := r.mustAcquire(request(name)).lock
	eventually(t, "all nodes have the lock", func() bool { return r.countNodes(name, "") == 5 })
	r.deleteKey(4, name)
	if !l.mayRefill(r.nodes[4]) {
		t.Fatal("mayRefill returned false for a held lock")
	}
	late := l.refillCall(r.nodes[4], time.Now().Add(ttl))
	r.mustRelease(l)
	if l.mayRefill(r.nodes[3]) {
		t.Error("mayRefill returned true for a released lock")
	}
	eventually(t, "all nodes have answered", func() bool {
		return r.countNodes(name, "") == 0 && r.raw[4].Exists(t.Context(), r.layout.Dead(name, l.req.Owner)).Val() == 1
	})
	n, err := late.Script.Run(t.Context(), r.raw[4], late.Keys, late.Args...).Count()
	if err != nil || n != 0 {
		t.Errorf("a late refill: %v, %v", n, err)
	}
	if n := r.countNodes(name, ""); n != 0 {
		t.Errorf("%d nodes have the released lock", n)
	}
}
