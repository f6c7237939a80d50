package zkbackend

import (
	"bytes"
	"context"
	"errors"
	"net"
	"path"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/share"
	"example.com/distlock/zkbackend/internal/conn"
)

// The testbed's usual ZooKeeper hides no nodes, so these tests change its replies. TestZooKeeperReplay
// in package deployments uses a server that does.

// A hider leaves one node out of the lists that a session receives.
type hider struct {
	spoiler
	name   atomic.Pointer[string]
	spared atomic.Int32 // number of lists that still show the node
}

// hide also ends the connection, as a restart does.
func (h *hider) hide(t *testing.T, s *session, l *lock) {
	h.name.Store(new(path.Base(l.path)))
	c := mustConn(t, s)
	c.Close()
	<-c.Done()
}

func (h *hider) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := h.spoiler.dial(ctx, network, addr) // each Read returns one reply
	return hiding{c, h}, err
}

type hiding struct {
	net.Conn
	hider *hider
}

func (c hiding) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	name := c.hider.name.Load()
	if name == nil {
		return n, err
	}
	if i := bytes.Index(p[:n], withLength([]byte(*name))); i >= 0 && c.hider.spared.Add(-1) < 0 {
		copy(p[i+4:], "gone") // no longer the name of a contender
	}
	return n, err
}

func TestHiddenNode(t *testing.T) {
	t.Parallel()
	for kind, limit := range map[string]int{"exclusive": share.Exclusive, "shared": share.Unlimited} {
		t.Run(kind, func(t *testing.T) {
			h, lost := new(hider), make(chan error, 1)
			s := newSessionWith(t, &Options{Root: testRoot(t), Dial: h.dial}, single(t))
			held := s.backend.NewSharedLock(s.newLockWith("a", func(err error) { lost <- err }).request, limit).(*lock)
			mustBeGranted(t, held)
			_, otherLost := acquireWithMetadata(t, s, "b", "")
			between, last := mustEnqueue(t, s, "a"), mustEnqueue(t, s, "a")

			h.hide(t, s, held)
			if err := receive(t, lost); !errors.Is(err, errNodeUnlisted) {
				t.Errorf("Lost: %v", err)
			}
			if mustRenew(t, s); len(otherLost) > 0 {
				t.Errorf("another lock is lost: %v", <-otherLost)
			}
			mustRelease(t, between)
			for range 2 {
				if err := s.Do(soon(t), func(c *conn.Conn) error { return last.findPlace(c, c.List) }); err != nil {
					t.Fatal(err)
				}
				if _, granted, _ := last.grant(); granted {
					t.Fatal("a waiter has passed the hidden node")
				}
			}
			next := waiting(t, soon(t), last)
			mustRelease(t, held)
			mustFollow(t, receive(t, next), held.czxid)
		})
	}
}

func TestHiddenWaiterLosesItsPlace(t *testing.T) {
	t.Parallel()
	h := new(hider)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: h.dial}, single(t))
	held, l := mustAcquire(t, s, "a"), mustEnqueue(t, s, "a")
	h.hide(t, s, l)
	mustRelease(t, held)
	if _, err := l.Wait(soon(t)); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Wait: %v", err)
	}
	mustRelease(t, l)
}

// Other servers may list the node, where it would block the lock.
func TestNodeHiddenWhileJoiningIsDeleted(t *testing.T) {
	t.Parallel()
	h, addr := new(hider), single(t)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: h.dial}, addr)
	held, l := mustAcquire(t, s, "a"), mustEnqueue(t, s, "a")
	h.hide(t, s, l)
	if _, _, err := l.Enqueue(soon(t)); err == nil {
		t.Error("Enqueue has kept a hidden node")
	}
	mustRelease(t, held)
	mustBeEmpty(t, operator(t, addr), s, "a")
}

// A new leader that hides a node removes its directory some time after the holder has reconnected.
func TestNodeUnlistedLater(t *testing.T) {
	t.Parallel()
	h := new(hider)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: h.dial}, single(t))
	l, lost := acquireWithMetadata(t, s, "a", "")
	h.spared.Store(1)
	h.hide(t, s, l)
	if err := receive(t, lost); !errors.Is(err, errNodeUnlisted) {
		t.Errorf("Lost: %v", err)
	}
}

// A directory whose lists keep failing delays neither the loss of another lock nor renewals.
func TestHiddenNodeIsReportedDespiteErrors(t *testing.T) {
	t.Parallel()
	h := new(hider)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: h.dial}, single(t))
	l, lost := acquireWithMetadata(t, s, "a", "")
	other := mustAcquire(t, s, "b")
	name, faults := []byte(path.Base(other.path)), make([]*fault, 1000)
	for i := range faults {
		faults[i] = &fault{op: opGetChildren2, spoil: func(r []byte, _ int) []byte {
			if bytes.Contains(r, name) {
				return withCode(r, codeThrottled)
			}
			return r
		}}
	}
	h.set(faults...)
	h.hide(t, s, l)
	receive(t, lost)
	mustRenew(t, s)
}

func forbidList(t *testing.T, c *zk.Conn, dir string) {
	t.Helper()
	if _, err := c.SetACL(dir, zk.WorldACL(zk.PermAll&^zk.PermRead), -1); err != nil {
		t.Fatal(err)
	}
}

func TestHolderThatCannotListKeepsItsLock(t *testing.T) {
	t.Parallel()
	p, addr := new(tap), single(t)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, addr)
	l, lost := acquireWithMetadata(t, s, "a", "")
	forbidList(t, operator(t, addr), l.dir)
	var lists atomic.Int32
	p.on(func(op int32, packet []byte) error {
		if op == opGetChildren2 && bytes.Contains(packet, withLength([]byte(l.dir))) {
			lists.Add(1)
		}
		return nil
	})
	mustConn(t, s).Close()
	eventually(t, "the refusal is handled", func() bool { return lists.Load() > 1 || len(lost) > 0 })
	if mustRenew(t, s); len(lost) > 0 {
		t.Errorf("Lost: %v", <-lost)
	}
}

// Servers send no event for a node that the session may not read.
func TestUnreadableNodeIsDeletedAfterReconnect(t *testing.T) {
	t.Parallel()
	addr := single(t)
	s, c := newSession(t, testRoot(t), addr), operator(t, addr)
	l, lost := acquireWithMetadata(t, s, "a", "")
	awaitOwnWatches(t, s)
	forbidList(t, c, l.dir)
	forbidList(t, c, l.path)
	before := mustConn(t, s)
	before.Close()
	<-before.Done()
	mustRenew(t, s)
	if err := c.Delete(l.path, -1); err != nil {
		t.Fatal(err)
	}
	receive(t, lost)
}

// awaitOwnWatches waits until s has asked for the watches of its new locks.
func awaitOwnWatches(t *testing.T, s *session) {
	t.Helper()
	eventually(t, "the nodes are watched", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.granted)+len(s.grantedBefore) == 0
	})
	mustRenew(t, s)
}

// A node survives a replay if the transaction that creates it also deletes its path.
func TestFirstNodeAndMarkAreReplayable(t *testing.T) {
	t.Parallel()
	p, addr := new(tap), single(t)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, addr)
	var last atomic.Pointer[[]byte]
	p.on(func(op int32, packet []byte) error {
		if op == opMulti {
			last.Store(new(slices.Clone(packet)))
		}
		return nil
	})
	check := func(dir string) {
		t.Helper()
		c := operator(t, addr)
		nodes, _, err := c.Children(dir)
		if err != nil || len(nodes) != 1 {
			t.Fatalf("%s has the nodes %q: %v", dir, nodes, err)
		}
		deletion := slices.Concat(int32s(opDelete), []byte{0}, int32s(-1), withLength([]byte(dir+"/"+nodes[0])))
		if !bytes.Contains(*last.Load(), deletion) {
			t.Errorf("a replay can hide %s", nodes[0])
		}
	}
	l := mustAcquire(t, s, "a")
	check(l.dir)
	if err := l.Mark(soon(t), time.Hour); err != nil {
		t.Fatal(err)
	}
	check(s.tree.marks("a"))
}

// The session does not know this node yet when it reconnects.
func TestRecoveredNodeUnlistedLater(t *testing.T) {
	t.Parallel()
	h, lost := new(hider), make(chan error, 1)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: h.dial}, single(t))
	l := s.newLockWith("a", func(err error) { lost <- err })
	if _, err := l.create(mustConn(t, s)); err != nil {
		t.Fatal(err)
	}
	created := l.path
	l.path, l.czxid = "", 0 // as after a reply that was lost
	mustBeGranted(t, l)
	h.name.Store(new(path.Base(created)))
	if err := receive(t, lost); !errors.Is(err, errNodeUnlisted) {
		t.Errorf("Lost: %v", err)
	}
}
