package zkbackend

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/test/expect"
)

// ZooKeeper does not delete marks by itself, so each Mark deletes the expired ones that it
// finds.
func TestMarkDeletesExpiredMarks(t *testing.T) {
	t.Parallel()
	addr := single(t)
	s, c := newSession(t, testRoot(t), addr), operator(t, addr)
	const one, two = "job-88", "job-146" // their marks are in the same directory
	first := mustAcquire(t, s, one)
	if err := first.Mark(soon(t), 10*time.Millisecond); err != nil {
		t.Fatal(err)
	}
	dir := s.tree.marks(one)
	if _, err := c.Create(dir+"/foreign", nil, zk.FlagPersistent, zk.WorldACL(zk.PermAll)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the mark has expired", func() bool {
		done, err := first.Marked(soon(t))
		expect.NoError(t, err)
		return !done
	})
	if err := mustAcquire(t, s, two).Mark(soon(t), time.Minute); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Sync(dir); err != nil {
		t.Fatal(err)
	}
	marks, _, err := c.Children(dir)
	if err != nil || len(marks) != 2 || strings.Contains(strings.Join(marks, " "), one+".") {
		t.Errorf("nodes %q (%v), want the mark of %s and the foreign node", marks, err, two)
	}
}

// Nodes of other programs may end with a number, too. They are neither obeyed nor deleted.
func TestForeignNodesAreNoMarks(t *testing.T) {
	t.Parallel()
	addr := single(t)
	s, c := newSession(t, testRoot(t), addr), operator(t, addr)
	dir := s.tree.marks("a")
	foreign := []string{dir + "/my notes.1", dir + "/.1", dir + "/a.-1", dir + "/a.+9999999999999"}
	createAll(t, c, append([]string{s.tree.done(), dir}, foreign...)...)
	l := mustAcquire(t, s, "a")
	if done, err := l.Marked(soon(t)); done || err != nil {
		t.Errorf("Marked: %v, %v", done, err)
	}
	if err := l.Mark(soon(t), time.Minute); err != nil {
		t.Fatal(err)
	}
	for _, path := range foreign {
		if exists, _, err := c.Exists(path); !exists || err != nil {
			t.Errorf("Mark has deleted %s (%v)", path, err)
		}
	}
}

// Many expired marks must not delay a new one: its caller would take it for a network error.
func TestMarkDeletesFewMarks(t *testing.T) {
	addr, tp := single(t), new(tap)
	s, c := newSessionWith(t, &Options{Root: testRoot(t), Dial: tp.dial}, addr), operator(t, addr)
	l := mustAcquire(t, s, "a")
	if err := l.Mark(soon(t), time.Minute); err != nil {
		t.Fatal(err)
	}
	for i := range 50 {
		if _, err := c.Create(fmt.Sprintf("%s/b%d.1000", s.tree.marks("a"), i), nil, zk.FlagPersistent, zk.WorldACL(zk.PermAll)); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.Mark(soon(t), time.Minute); err != nil {
		t.Fatal(err)
	}
	if n := tp.count(opDelete); n < 2 || n > 10 {
		t.Errorf("Mark has deleted %d expired marks, want 2 to 10", n)
	}
}

// distlock releases a lost lock even if Mark has not returned yet. The race detector checks this.
func TestMarkDuringRelease(t *testing.T) {
	s := newSession(t, testRoot(t), single(t))
	l := mustAcquire(t, s, "a")
	released := make(chan error, 1)
	go func() { released <- l.Release(soon(t)) }()
	for done := false; !done; {
		done = len(released) > 0
		if err := l.Mark(soon(t), time.Minute); err != nil && !errors.Is(err, driver.ErrNotHeld) {
			t.Errorf("Mark: %v", err)
		}
	}
	if err := receive(t, released); err != nil {
		t.Errorf("Release: %v", err)
	}
}

func TestMarkReplacesEarlierOnes(t *testing.T) {
	t.Parallel()
	l := mustAcquire(t, newSession(t, testRoot(t), single(t)), "job")
	for _, keep := range []time.Duration{time.Hour, 2 * time.Hour, time.Minute} {
		l.request.Metadata = keep.String()
		if err := l.Mark(soon(t), keep); err != nil {
			t.Fatal(err)
		}
		if copies, err := l.MarkMetadata(soon(t)); len(copies) != 1 || copies[0] != keep.String() || err != nil {
			t.Errorf("after the mark for %v: %q, %v", keep, copies, err)
		}
	}
}
