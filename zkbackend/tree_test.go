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
	"example.com/distlock/internal/lib/core/task"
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
		if left := leakedDirs(t, c, s.tree.layout); len(left) > 0 {
			t.Errorf("the server never removes %d directories, such as %q", len(left), left[0])
		}
	}
	t.Run("before the node is created", func(t *testing.T) {
		p, addr := new(tap), single(t)
		s, c := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, addr), operator(t, addr)
		for i := range 5 {
			l := s.newLock(fmt.Sprint("order-", i))
			abandonWithDir(t, p, l)
			if left := leakedDirs(t, c, s.tree.layout); len(left) != 1 {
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
		p, c := new(tap), operator(t, addr)
		s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, px.Addr())
		mustRelease(t, mustAcquire(t, s, "other")) // creates the directory of all locks
		l := s.newLock("order")
		p.once(opCreateContainer, func() error { px.FailReplies(1); return nil })
		acquireWithoutReply(t, px, l)
		px.Heal()
		if left := leakedDirs(t, c, s.tree.layout); len(left) != 1 {
			t.Fatalf("directories %q, want one: the fault has hit another request", left)
		}
		if err := l.Release(soon(t)); !errors.Is(err, driver.ErrNotHeld) {
			t.Fatal(err)
		}
		check(t, s, c)
	})
	t.Run("the server refuses to create the node", func(t *testing.T) {
		addr, root := single(t), testRoot(t)
		c := operator(t, addr)
		mustAcquire(t, newSession(t, root, addr), "other") // creates the directory of all locks
		s := newSessionWith(t, &Options{Root: root, ACL: zk.WorldACL(zk.PermAll &^ zk.PermCreate)}, addr)
		if _, err := s.newLock("a").Acquire(soon(t)); !task.IsPermanent(err) {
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
	c := operator(t, addr)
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
		if left := leakedDirs(t, c, a.tree.layout); len(left) > 0 {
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
	c := operator(t, b.ensemble.Servers...)
	eventually(t, "the canceled calls remove their empty directories", func() bool { return len(leakedDirs(t, c, b.tree.layout)) == 0 })
	if err := keep.Unlock(); err != nil {
		t.Fatal(err)
	}
}

func digest(user string) []Auth { return []Auth{{"digest", []byte(user + ":pw")}} }

// Programs with different credentials share the parents of their roots, and nothing else.
func TestParentsOfRootAreShared(t *testing.T) {
	t.Parallel()
	addr, apps := single(t), testRoot(t)+"/apps"
	billing := newSessionWith(t, &Options{Root: apps + "/billing", Auth: digest("billing")}, addr)
	held := mustAcquire(t, billing, "a")
	mustAcquire(t, newSessionWith(t, &Options{Root: apps + "/shop", Auth: digest("shop")}, addr), "a")
	mustAcquire(t, newSession(t, apps+"/public", addr), "a")

	other, open := operator(t, addr), zk.WorldACL(zk.PermAll)
	errs := map[string]error{"delete the root": other.Delete(apps+"/billing", -1), "delete the lock": other.Delete(held.path, -1)}
	_, errs["change the parent's ACL"] = other.SetACL(apps, open, -1)
	_, errs["create a node in the root"] = other.Create(apps+"/billing/x", nil, zk.FlagPersistent, open)
	_, _, errs["list the root"] = other.Children(apps + "/billing")
	for what, err := range errs {
		if !errors.Is(err, zk.ErrNoAuth) {
			t.Errorf("a stranger tries to %s: %v", what, err)
		}
	}
}

func TestParentsOfRootStayPrivate(t *testing.T) {
	t.Parallel()
	addr, private := single(t), zk.DigestACL(zk.PermAll, "staff", "pw")
	for why, c := range map[string]struct{ above, option []zk.ACL }{
		"the node above is private":   {above: private},
		"the node above is read-only": {above: append(zk.WorldACL(zk.PermRead), private...)},
		"the user has chosen the ACL": {above: zk.WorldACL(zk.PermAll), option: private},
	} {
		top, stranger := testRoot(t), operator(t, addr)
		if _, err := stranger.Create(top, nil, zk.FlagPersistent, c.above); err != nil {
			t.Fatal(err)
		}
		newSessionWith(t, &Options{Root: top + "/apps/billing", Auth: []Auth{staff}, ACL: c.option}, addr)
		if _, err := stranger.Create(top+"/apps/x", nil, zk.FlagPersistent, private); !errors.Is(err, zk.ErrNoAuth) {
			t.Errorf("%s, and a stranger creates a node in the parent: %v", why, err)
		}
	}
}

// A running fleet follows the steps in the package documentation. During each step, clients from
// before and after it use the same locks.
func TestIntroducingCredentials(t *testing.T) {
	t.Parallel()
	addr, root := single(t), testRoot(t)
	contend := func(name string, a, b *session) {
		t.Helper()
		for _, pair := range [][2]*session{{a, b}, {b, a}} {
			name += "+" // the first of the pair creates the directory
			held := mustAcquire(t, pair[0], name)
			w := waiting(t, soon(t), mustEnqueue(t, pair[1], name))
			mustRelease(t, held)
			mustFollow(t, receive(t, w), held.czxid)
		}
	}
	before := newSession(t, root, addr)
	first := newSessionWith(t, &Options{Root: root, Auth: []Auth{staff}, ACL: zk.WorldACL(zk.PermAll)}, addr)
	contend("1", before, first)
	second := newSessionWith(t, &Options{Root: root, Auth: []Auth{staff}}, addr)
	contend("2", first, second)

	held := mustAcquire(t, second, "held")
	setACLs(t, staffAdmin(t, addr), root, zk.AuthACL(zk.PermAll))
	contend("3", second, newSessionWith(t, &Options{Root: root, Auth: []Auth{staff}}, addr))
	mustRenew(t, second)
	mustRelease(t, held)
	if err := refusalOf(t, before.backend); !errors.Is(err, zk.ErrNoAuth) {
		t.Errorf("without credentials, after the last step: %v", err)
	}
}

// setACLs changes the ACL of root and of all nodes under it.
func setACLs(t testing.TB, c *zk.Conn, root string, acl []zk.ACL) {
	t.Helper()
	for paths := []string{root}; len(paths) > 0; paths = paths[1:] {
		_, err1 := c.SetACL(paths[0], acl, -1)
		children, _, err2 := c.Children(paths[0])
		if err := errors.Join(err1, err2); err != nil && !errors.Is(err, zk.ErrNoNode) {
			t.Fatal(err)
		}
		for _, child := range children {
			paths = append(paths, paths[0]+"/"+child)
		}
	}
}
