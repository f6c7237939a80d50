package zkbackend

import (
	"strings"
	"testing"

	"github.com/go-zookeeper/zk"
)

// The names are longer than a Client allows, so that four locks fill the session.
func TestSessionSizeIsLimited(t *testing.T) {
	addr := single(t)
	s := newSession(t, testRoot(t), addr)
	keepRenewing(t, s)
	name := func(letter string) string { return strings.Repeat(letter, 450_000) }
	for _, letter := range []string{"a", "b", "c"} { // the request for a first node would be too large
		if err := s.testConn().create(s.backend.layout.lock(name(letter)), nil, zk.FlagContainer); err != nil {
			t.Fatal(err)
		}
	}
	mustBeFull := func() {
		t.Helper()
		l := s.newLock(name("d"))
		_, err := l.Acquire(soon(t))
		if err == nil {
			mustRelease(t, l) // the end of the session would damage the server
		}
		if !isPermanent(err) || !mentions(err, "too many locks") {
			t.Fatalf("Acquire on a full session: %.200v", err)
		}
	}

	a := mustAcquire(t, s, name("a"))
	mustBeGranted(t, a)         // a repeated attempt counts once
	mustBeHeld(t, s, name("a")) // a failed attempt no longer counts
	mustEnqueue(t, s, name("a"))
	mustEnqueue(t, s, name("a"))
	mustAcquire(t, s, name("b"))
	mustBeFull()
	mustBeEmpty(t, admin(t, addr), s, name("d"))

	if a.Release(canceled(t)) == nil {
		t.Fatal("Release succeeded without a request")
	}
	mustBeFull()
	mustRelease(t, a)
	mustAcquire(t, s, name("c"))
}

func TestForbiddenLockDoesNotFillSession(t *testing.T) {
	addr := single(t)
	s := newSession(t, testRoot(t), addr)
	mustAcquire(t, s, "other") // creates the directory of all locks
	if _, err := admin(t, addr).Create(s.backend.layout.lock("a"), nil, zk.FlagPersistent, zk.WorldACL(zk.PermAdmin)); err != nil {
		t.Fatal(err)
	}
	before := s.size
	if _, err := s.newLock("a").Acquire(soon(t)); !isPermanent(err) {
		t.Fatalf("Acquire: %v", err)
	}
	if s.size != before {
		t.Errorf("the session has grown from %d to %d bytes", before, s.size)
	}
}
