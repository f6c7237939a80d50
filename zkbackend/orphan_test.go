package zkbackend

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
)

// The request to create a node gets no reply, and the session does not find the node on its next
// connection. Then the request takes effect after all, and the session reconnects.
func TestLateCreateIsRemoved(t *testing.T) {
	t.Parallel()
	addr, p := single(t), new(tap)
	s := mustOpen(t, newTestBackend(t, &Options{Root: testRoot(t), Dial: p.dial}, addr), longTTL)
	p.once(opMulti, func() error { return errCut })
	l := mustAcquire(t, s, "a")
	if l.owner == l.request.Owner {
		t.Fatal("the first request has created the node")
	}
	if _, err := s.backend.NewLock(l.request).(*lock).create(mustConn(t, s)); err != nil {
		t.Fatal(err)
	}
	mustConn(t, s).Close()
	mustRenew(t, s)
	if left := children(t, operator(t, addr), s, "a"); len(left) != 1 || l.dir+"/"+left[0] != l.path {
		t.Errorf("nodes %q, want only %s", left, l.path)
	}
}

// The server has created the node, but the reply is lost. The session continues.
func TestCreateReplyLost(t *testing.T) {
	for _, after := range []string{"Acquire", "Release"} {
		t.Run(after, func(t *testing.T) {
			p, addr := proxied(t)
			s, c := newSession(t, testRoot(t), p.Addr()), operator(t, addr)
			createDir(t, s, "a")
			l := s.newLock("a")
			p.FailReplies(1)
			acquireWithoutReply(t, p, l)
			if n := len(children(t, c, s, "a")); n != 1 {
				t.Fatalf("%d nodes, want one: the fault has hit another request", n)
			}
			p.Heal()
			if after == "Acquire" {
				mustBeGranted(t, l)
				if n := len(children(t, c, s, "a")); n != 1 {
					t.Errorf("%d nodes", n)
				}
			}
			mustRelease(t, l)
			mustBeEmpty(t, c, s, "a")
			mustRelease(t, mustAcquire(t, s, "a"))
		})
	}
}

// A create request arrives after the driver has abandoned the connection. It must not
// leave a node.
func TestCreateArrivesLate(t *testing.T) {
	t.Parallel()
	p, addr := proxied(t)
	tp, c := new(tap), operator(t, addr)
	s := mustOpenHasty(t, newTestBackend(t, &Options{Root: testRoot(t), Dial: tp.dial}, p.Addr()), longTTL)
	createDir(t, s, "a")
	ctx, cancel := context.WithCancel(soon(t))
	defer cancel()
	tp.once(opMulti, func() error {
		p.CutRequests()
		cancel()
		return nil
	})
	l := s.newLock("a")
	if _, err := l.Acquire(ctx); !errors.Is(err, context.Canceled) {
		t.Fatalf("Acquire: %v", err)
	}
	if err := l.Release(within(t, 50*time.Millisecond)); err == nil || errors.Is(err, driver.ErrNotHeld) {
		t.Fatalf("Release while the outcome of the create request is unknown: %v", err)
	}
	p.Heal()
	if err := l.Release(soon(t)); err != nil && !errors.Is(err, driver.ErrNotHeld) {
		t.Fatal(err)
	}
	mustBeEmpty(t, c, s, "a")
	mustAcquire(t, s, "a")
}

// An attempt must not adopt a node that has its owner ID but belongs to another session.
func TestNodeOfAnotherSessionIsNotAdopted(t *testing.T) {
	p, addr := proxied(t)
	s, c := newSession(t, testRoot(t), p.Addr()), operator(t, addr)
	createDir(t, s, "a")
	l := s.newLock("a")
	p.FailReplies(1)
	acquireWithoutReply(t, p, l)
	deleteNodes(t, c, &lock{pair: pair{l.dir + "/" + children(t, c, s, "a")[0], l.dir + "/" + twinName(l.owner)}})
	path, err := c.Create(l.dir+"/"+nodePrefix(l.request.Owner), nil, zk.FlagEphemeralSequential, zk.WorldACL(zk.PermAll))
	if err != nil {
		t.Fatal(err)
	}
	p.Heal()
	if _, granted, err := l.Enqueue(soon(t)); err != nil || granted {
		t.Errorf("Enqueue: %v, %v; but another session holds the lock", granted, err)
	}
	if err := c.Delete(path, -1); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Wait(soon(t)); err != nil {
		t.Error(err)
	}
	mustRelease(t, l)
	mustBeEmpty(t, c, s, "a")
}
