package zkbackend

import (
	"errors"
	"testing"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
)

// The driver must send the credentials on each connection. If they are wrong, Check must
// fail with a permanent error.
func TestCredentials(t *testing.T) {
	p, addr := proxied(t)
	root := testRoot(t)
	s := newSessionWith(t, &Options{Root: root, Auth: []Auth{{"digest", []byte("user:right")}}}, p.Addr())
	l := mustAcquire(t, s, "a")
	p.Reset()
	mustRelease(t, l)
	l = mustAcquire(t, s, "a")

	for name, auth := range map[string][]Auth{
		"none": nil, "wrong": {{"digest", []byte("user:wrong")}}, "unknown scheme": {{"nonsense", []byte("x")}},
	} {
		b := newTestBackend(t, &Options{Root: root, Auth: auth}, addr)
		if err := b.Check(soon(t)); !task.IsPermanent(err) {
			t.Errorf("%s: Check: %v", name, err)
		}
	}
	mustRelease(t, l)
}

// The driver has no permission to create the root.
func TestNoPermissionToCreateRoot(t *testing.T) {
	addr, root := single(t), testRoot(t)
	c := operator(t, addr)
	if _, err := c.Create(root, nil, zk.FlagPersistent, zk.WorldACL(zk.PermRead)); err != nil {
		t.Fatal(err)
	}
	if err := newTestBackend(t, &Options{Root: root + "/mine"}, addr).Check(soon(t)); !task.IsPermanent(err) || !mentions(err, "permission", root+"/mine") {
		t.Errorf("Check: %v", err)
	}
	if _, err := c.SetACL(root, zk.WorldACL(zk.PermAll), -1); err == nil {
		t.Fatal("the server does not enforce the ACL")
	}
}

// The driver may create nodes in a lock's directory, but may not write to the directory.
func TestNoPermissionToWriteToDirectory(t *testing.T) {
	addr, root := single(t), testRoot(t)
	s, c := newSession(t, root, addr), operator(t, addr)
	mustAcquire(t, s, "other") // creates the directory of all locks
	dir := s.tree.lock("a")
	if _, err := c.Create(dir, nil, zk.FlagPersistent, zk.WorldACL(zk.PermAll&^zk.PermWrite)); err != nil {
		t.Fatal(err)
	}
	if _, err := s.newLock("a").Acquire(soon(t)); !task.IsPermanent(err) || !mentions(err, "permission", dir) {
		t.Errorf("Acquire: %v", err)
	}
	mustBeEmpty(t, c, s, "a")
}

// Another version of distlock, or another program, uses the root. Check must fail and
// must not change anything under the root.
func TestOtherLayoutVersion(t *testing.T) {
	addr, root := single(t), testRoot(t)
	c := operator(t, addr)
	for _, path := range []string{root, root + "/version"} {
		if _, err := c.Create(path, []byte("2"), zk.FlagPersistent, zk.WorldACL(zk.PermAll)); err != nil {
			t.Fatal(err)
		}
	}
	if err := newTestBackend(t, &Options{Root: root}, addr).Check(soon(t)); !task.IsPermanent(err) || !mentions(err, root+"/version", `"2"`) {
		t.Errorf("Check: %v", err)
	}
	if children, _, err := c.Children(root); err != nil || len(children) != 1 {
		t.Errorf("children of the root: %q, %v", children, err)
	}
}

func TestNoServer(t *testing.T) {
	p, _ := proxied(t)
	p.Refuse()
	b := newTestBackend(t, &Options{Root: testRoot(t)}, p.Addr())
	ctx := soon(t)
	if _, _, err := b.OpenSession(ctx, longTTL); !mentions(err, "zookeeper", p.Addr()) || task.IsPermanent(err) || errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("OpenSession: %v", err)
	}
	if ctx.Err() != nil {
		t.Error("OpenSession has kept trying until its deadline")
	}
	p.Heal()
	mustAcquire(t, mustOpen(t, b, longTTL), "a") // also creates the root and the directory
}
