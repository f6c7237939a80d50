package zkbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/test/expect"
)

// The server never removes a directory that has had no node.
func TestFailedAttemptLeavesNoDirectory(t *testing.T) {
	t.Parallel()
	addr, root := single(t), testRoot(t)
	mustAcquire(t, newSession(t, root, addr), "other") // creates the directory of all locks
	s := newSessionWith(t, &Options{Root: root, ACL: zk.WorldACL(zk.PermAll &^ zk.PermCreate)}, addr)
	if _, err := s.newLock("a").Acquire(soon(t)); !task.IsPermanent(err) {
		t.Errorf("Acquire: %v", err)
	}
	if exists, _, err := operator(t, addr).Exists(s.tree.lock("a")); exists || err != nil {
		t.Errorf("the directory exists: %t, %v", exists, err)
	}
}

// expectDirs makes s guess that directories are missing, or that they exist.
func expectDirs(s *session, missing bool) {
	s.tree.dirs.lastMissing.Store(missing)
	s.tree.dirs.changed.Store(nil)
}

// createDir creates a lock's directory, so that the first request of the next attempt creates its node.
func createDir(t *testing.T, s *session, name string) {
	t.Helper()
	mustRelease(t, mustAcquire(t, s, name))
	expectDirs(s, false)
}

func TestRequestsForNewAndUsedNames(t *testing.T) {
	t.Parallel()
	p := new(tap)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, single(t))
	keepDir(t, s, "used")
	names := 0
	cost := func(isNew bool) (transactions, reads int) {
		name := "used"
		if names++; isNew {
			name = fmt.Sprint("new", names)
		}
		transactions, reads = p.count(opMulti), p.count(opGetData)
		mustRelease(t, mustAcquire(t, s, name))
		return p.count(opMulti) - transactions, p.count(opGetData) - reads
	}
	for _, isNew := range []bool{true, false} {
		expectDirs(s, isNew)
		if transactions, reads := cost(isNew); transactions != 1 || reads != 0 {
			t.Errorf("new: %t, like the last name: %d transactions and %d reads", isNew, transactions, reads)
		}
		if transactions, _ := cost(!isNew); transactions != 2 || s.tree.dirs.changed.Load() == nil {
			t.Errorf("new: %t, unlike the last name: %d transactions, or the change was not recorded", !isNew, transactions)
		}
		s.tree.dirs.changed.Store(new(time.Now().Add(time.Hour)))
		if transactions, reads := cost(isNew); transactions != 1 || reads != 1 {
			t.Errorf("new: %t, among mixed names: %d transactions and %d reads", isNew, transactions, reads)
		}
	}
}

// keepDir creates a lock's directory so that the server does not remove it.
func keepDir(t *testing.T, s *session, name string) {
	t.Helper()
	if err := s.tree.create(mustConn(t, s), s.tree.lock(name), nil, zk.FlagPersistent); err != nil && !errors.Is(err, zk.ErrNodeExists) {
		t.Fatal(err)
	}
}

// The server checks the permission first, so its refusal does not show that the directory exists.
func TestUsedNameNeedsNoPermissionForNewOnes(t *testing.T) {
	t.Parallel()
	addr := single(t)
	s := newSession(t, testRoot(t), addr)
	keepDir(t, s, "used")
	if _, err := operator(t, addr).SetACL(s.tree.locks(), zk.WorldACL(zk.PermRead), -1); err != nil {
		t.Fatal(err)
	}
	expectDirs(s, true)
	mustAcquire(t, s, "used")
	if _, err := s.newLock("new").Acquire(soon(t)); !errors.Is(err, zk.ErrNoAuth) {
		t.Errorf("Acquire of a new name: %v", err)
	}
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

// A running fleet follows the steps in docs/deploying/zookeeper.md#credentials. During each step, clients from
// before and after it use the same locks.
func TestIntroducingCredentials(t *testing.T) {
	t.Parallel()
	addr, root := single(t), testRoot(t)
	before := newSession(t, root, addr)
	first := newSessionWith(t, &Options{Root: root, Auth: []Auth{staff}, ACL: zk.WorldACL(zk.PermAll)}, addr)
	takeTurns(t, "1", before, first)
	second := newSessionWith(t, &Options{Root: root, Auth: []Auth{staff}}, addr)
	takeTurns(t, "2", first, second)

	held := mustAcquire(t, second, "held")
	setACLs(t, staffAdmin(t, addr), root, zk.AuthACL(zk.PermAll))
	takeTurns(t, "3", second, newSessionWith(t, &Options{Root: root, Auth: []Auth{staff}}, addr))
	mustRenew(t, second)
	mustRelease(t, held)
	if err := refusalOf(t, before.backend); !errors.Is(err, zk.ErrNoAuth) {
		t.Errorf("without credentials, after the last step: %v", err)
	}
}

// A running fleet follows the steps for a new password in docs/deploying/zookeeper.md.
func TestChangingCredentials(t *testing.T) {
	t.Parallel()
	addr, root := single(t), testRoot(t)
	user, password, _ := strings.Cut(string(staff.Credentials), ":")
	renewed := Auth{Scheme: "digest", Credentials: []byte(user + ":new")}
	both := slices.Concat(zk.DigestACL(zk.PermAll, user, password), zk.DigestACL(zk.PermAll, user, "new"))
	start := func(a Auth, acl []zk.ACL) *session {
		return newSessionWith(t, &Options{Root: root, Auth: []Auth{a}, ACL: acl}, addr)
	}
	before, first := start(staff, nil), start(staff, both)
	takeTurns(t, "1", before, first)
	held := mustAcquire(t, first, "held")
	if err := refusalOf(t, newTestBackend(t, &Options{Root: root, Auth: []Auth{renewed}, ACL: both}, addr)); !errors.Is(err, zk.ErrNoAuth) {
		t.Errorf("with the new password, before setAcl: %v", err)
	}
	setACLs(t, staffAdmin(t, addr), root, both)
	third := start(renewed, both)
	takeTurns(t, "3", first, third)
	mustRenew(t, first)
	mustRelease(t, held)
	last := start(renewed, nil)
	takeTurns(t, "4", third, last)

	admin := operator(t, addr)
	expect.NoError(t, admin.AddAuth(renewed.Scheme, renewed.Credentials))
	setACLs(t, admin, root, zk.AuthACL(zk.PermAll))
	takeTurns(t, "5", last, start(renewed, nil))
	if err := refusalOf(t, newTestBackend(t, &Options{Root: root, Auth: []Auth{staff}}, addr)); !errors.Is(err, zk.ErrNoAuth) {
		t.Errorf("with the old password, after the last step: %v", err)
	}
}

// takeTurns lets each of two sessions wait for the other.
func takeTurns(t *testing.T, name string, a, b *session) {
	t.Helper()
	for _, pair := range [][2]*session{{a, b}, {b, a}} {
		name += "+" // the first of the pair creates the directory
		held := mustAcquire(t, pair[0], name)
		w := waiting(t, soon(t), mustEnqueue(t, pair[1], name))
		mustRelease(t, held)
		mustFollow(t, receive(t, w), held.czxid)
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
