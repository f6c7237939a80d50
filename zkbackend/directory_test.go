package zkbackend

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
)

// leakedDirs returns the directories that never had a child. The server never removes them.
func leakedDirs(t testing.TB, c *zk.Conn, l layout) (dirs []string) {
	t.Helper()
	if _, err := c.Sync(l.locks()); err != nil {
		t.Fatal(err)
	}
	children, _, err := c.Children(l.locks())
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range children {
		exists, st, err := c.Exists(l.locks() + "/" + name)
		if err != nil {
			t.Fatal(err)
		}
		if exists && st.Cversion == 0 {
			dirs = append(dirs, name)
		}
	}
	return dirs
}

// abandonWithDir makes an attempt that fails after it has created the directory and
// before it has created its node.
func abandonWithDir(t testing.TB, p *tap, l *lock) {
	t.Helper()
	ctx, cancel := context.WithCancel(soon(t))
	defer cancel()
	var dir atomic.Bool
	p.on(func(op int32, _ []byte) error {
		if op == opCreateContainer {
			dir.Store(true)
		}
		if op == opMulti && dir.Load() {
			p.on(nil)
			cancel()
			return errCut
		}
		return nil
	})
	if _, err := l.Acquire(ctx); !errors.Is(err, context.Canceled) {
		t.Fatalf("Acquire: %v", err)
	}
}

// The attempts fail after they have created the directory, and before they have created a
// node in it.
func TestFailedAttemptLeavesNoDirectory(t *testing.T) {
	check := func(t *testing.T, s *session, c *zk.Conn) {
		t.Helper()
		if left := leakedDirs(t, c, s.backend.layout); len(left) > 0 {
			t.Errorf("the server never removes %d directories, such as %q", len(left), left[0])
		}
	}
	t.Run("before the node is created", func(t *testing.T) {
		p, addr := new(tap), single(t)
		s, c := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, addr), admin(t, addr)
		for i := range 5 {
			l := s.newLock(fmt.Sprint("order-", i))
			abandonWithDir(t, p, l)
			if left := leakedDirs(t, c, s.backend.layout); len(left) != 1 {
				t.Fatalf("directories %q, want one: the fault has hit another request", left)
			}
			if err := l.Release(soon(t)); !errors.Is(err, driver.ErrNotHeld) {
				t.Fatal(err)
			}
		}
		check(t, s, c)
	})
	t.Run("the reply to the creation of the directory is lost", func(t *testing.T) {
		px, addr := proxied(t)
		p, c := new(tap), admin(t, addr)
		s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, px.Addr())
		mustRelease(t, mustAcquire(t, s, "other")) // creates the directory of all locks
		l := s.newLock("order")
		p.once(opCreateContainer, func() error { px.FailReplies(1); return nil })
		acquireWithoutReply(t, px, l)
		px.Heal()
		if left := leakedDirs(t, c, s.backend.layout); len(left) != 1 {
			t.Fatalf("directories %q, want one: the fault has hit another request", left)
		}
		if err := l.Release(soon(t)); !errors.Is(err, driver.ErrNotHeld) {
			t.Fatal(err)
		}
		check(t, s, c)
	})
	t.Run("the server refuses to create the node", func(t *testing.T) {
		addr, root := single(t), testRoot(t)
		c := admin(t, addr)
		mustAcquire(t, newSession(t, root, addr), "other") // creates the directory of all locks
		s := newSessionWith(t, &Options{Root: root, ACL: zk.WorldACL(zk.PermAll &^ zk.PermCreate)}, addr)
		if _, err := s.newLock("a").Acquire(soon(t)); !isPermanent(err) {
			t.Errorf("Acquire: %v", err)
		}
		check(t, s, c)
	})
}

// An abandoned attempt removes its directory while a rival uses the same directory.
func TestRemovedDirectoryDoesNotDisturbRival(t *testing.T) {
	addr, root := single(t), testRoot(t)
	pa, pb := new(tap), new(tap)
	a := newSessionWith(t, &Options{Root: root, Dial: pa.dial}, addr)
	b := newSessionWith(t, &Options{Root: root, Dial: pb.dial}, addr)
	c := admin(t, addr)
	mustAcquire(t, a, "keep")
	mustAcquire(t, b, "keep too")

	t.Run("before the rival creates its node", func(t *testing.T) {
		l := a.newLock("a")
		abandonWithDir(t, pa, l)
		creates := pb.count(opMulti)
		pb.once(opMulti, func() error { return want("Release", l.Release(soon(t)), driver.ErrNotHeld) })
		held := mustAcquire(t, b, "a")
		if n := pb.count(opMulti) - creates; n != 2 {
			t.Errorf("%d create requests, want 2: the directory was not removed before the first", n)
		}
		mustBeHeld(t, a, "a")
		mustRelease(t, held)
	})
	t.Run("after the rival has created its node", func(t *testing.T) {
		l := a.newLock("b")
		abandonWithDir(t, pa, l)
		held := mustAcquire(t, b, "b")
		if err := l.Release(soon(t)); !errors.Is(err, driver.ErrNotHeld) {
			t.Fatal(err)
		}
		if n := children(t, c, b, "b"); len(n) != 1 {
			t.Fatalf("nodes %q", n)
		}
		mustBeHeld(t, a, "b")
		mustRelease(t, held)
	})
	t.Run("at random moments", func(t *testing.T) {
		pb.on(nil)
		for i := range 20 {
			name := fmt.Sprint("c", i)
			var wg sync.WaitGroup
			wg.Go(func() {
				l := a.newLock(name)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				left := rand.IntN(5)
				pa.on(func(int32, []byte) error {
					if left--; left == 0 {
						cancel()
						return errCut
					}
					return nil
				})
				_, _ = l.Acquire(ctx)
				pa.on(nil)
				if err := l.Release(soon(t)); err != nil && !errors.Is(err, driver.ErrNotHeld) {
					t.Error(err)
				}
			})
			l := b.newLock(name)
			if _, err := enqueueAndWait(soon(t), l); err != nil {
				t.Fatal(err)
			}
			mustRelease(t, l)
			wg.Wait()
		}
		if left := leakedDirs(t, c, a.backend.layout); len(left) > 0 {
			t.Errorf("the server never removes the directories %q", left)
		}
	})
}

// An attempt whose context has ended sends no request, so Release needs no request either.
func TestCanceledAttemptSendsNoRequest(t *testing.T) {
	px, _ := proxied(t)
	p := new(tap)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, px.Addr())
	before := p.count(opMulti)
	l := s.newLock("a")
	if _, err := l.Acquire(canceled(t)); !errors.Is(err, context.Canceled) {
		t.Errorf("Acquire: %v", err)
	}
	disconnect(t, px, s)
	if _, err := l.Acquire(within(t, 50*time.Millisecond)); !errors.Is(err, context.DeadlineExceeded) || !mentions(err, px.Addr()) {
		t.Errorf("Acquire: %v", err)
	}
	if err := l.Release(canceled(t)); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Release: %v", err)
	}
	if n := p.count(opMulti) - before; n > 0 {
		t.Errorf("%d create requests, want none", n)
	}
}

// The calls of Lock are canceled at random moments.
func TestCanceledLockLeavesNoDirectory(t *testing.T) {
	b := newTestBackend(t, &Options{Root: testRoot(t)}, single(t))
	client := newClient(t, b, longTTL)
	keep, err := client.Lock(soon(t), "keep")
	if err != nil {
		t.Fatal(err)
	}
	for i := range 400 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(rand.IntN(2500))*time.Microsecond)
		l, err := client.Lock(ctx, fmt.Sprint("order-", i))
		cancel()
		if err == nil {
			if err := l.Unlock(); err != nil {
				t.Fatal(err)
			}
		}
	}
	// Close would end the session under the attempts that are still running.
	c := admin(t, b.servers...)
	eventually(t, "the canceled calls remove their empty directories", func() bool { return len(leakedDirs(t, c, b.layout)) == 0 })
	if err := keep.Unlock(); err != nil {
		t.Fatal(err)
	}
}
