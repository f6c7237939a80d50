package zkbackend

import (
	"errors"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/task"
)

// The driver must send the credentials on each connection. If they are wrong, Check must
// fail at once.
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
		start := time.Now()
		if err := b.Check(soon(t)); !task.IsPermanent(err) {
			t.Errorf("%s: Check: %v", name, err)
		}
		if time.Since(start) > 5*time.Second {
			t.Errorf("%s: took %v", name, time.Since(start))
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
	start := time.Now()
	if _, _, err := b.OpenSession(soon(t), longTTL); !mentions(err, "zookeeper", p.Addr()) || task.IsPermanent(err) || errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("OpenSession: %v", err)
	}
	if took := time.Since(start); took > 3*time.Second {
		t.Errorf("took %v", took)
	}
	p.Heal()
	mustAcquire(t, mustOpen(t, b, longTTL), "a") // also creates the root and the directory
}
