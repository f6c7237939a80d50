package zkbackend

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// useDir locks a name once. Its directory is persistent, so that only a sweep removes it.
func useDir(t *testing.T, s *session, name string) {
	t.Helper()
	keepDir(t, s, name)
	mustRelease(t, mustAcquire(t, s, name))
}

func dirsOf(t *testing.T, c *zk.Conn, s *session) []string {
	t.Helper()
	dirs, _, err := c.Children(s.tree.locks())
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(dirs)
	return dirs
}

func TestSweepRemovesOnlyIdleDirectories(t *testing.T) {
	t.Parallel()
	addr, p := single(t), new(tap)
	s, c := newSession(t, testRoot(t), addr), operator(t, addr)
	for _, name := range []string{"idle", "idle/2", "used-since", "released-since", "held", "used-during"} {
		useDir(t, s, name)
	}
	keepDir(t, s, "never-used")
	long := mustAcquire(t, s, "released-since")
	mustAcquire(t, s, "held")
	last, err := c.Set(s.tree.locks(), nil, -1)
	if err != nil {
		t.Fatal(err)
	}
	useDir(t, s, "used-since")
	mustRelease(t, long)

	useDuring := sync.OnceFunc(func() { useDir(t, s, "used-during") })
	p.on(func(op int32, packet []byte) error {
		if op != opGetData && bytes.Contains(packet, []byte("used-during")) {
			useDuring()
		}
		return nil
	})
	if err := newTestBackend(t, &Options{Root: s.tree.root, Dial: p.dial}, addr).sweep(soon(t), last.Mzxid); err != nil {
		t.Fatal(err)
	}
	if got, want := dirsOf(t, c, s), []string{"held", "never-used", "released-since", "used-during", "used-since"}; !slices.Equal(got, want) {
		t.Errorf("the sweep has left %q, want %q", got, want)
	}
}

// A root may have containers as parents, which only their pins keep from being removed; see docs/wire.md.
func TestPinsAreLeftAlone(t *testing.T) {
	t.Parallel()
	s, c := newSession(t, testRoot(t), single(t)), operator(t, single(t))
	pins := []string{s.tree.locks() + "/.pin", s.tree.done() + "/.pin"}
	for _, pin := range pins {
		_, err := c.CreateContainer(path.Dir(pin), nil, zk.FlagContainer, zk.WorldACL(zk.PermAll))
		expect.NoError(t, err)
	}
	createAll(t, c, pins...)
	useDir(t, s, "idle")
	expect.NoError(t, mustAcquire(t, s, "job").Mark(soon(t), time.Hour))
	expect.NoError(t, s.backend.sweep(soon(t), math.MaxInt64))
	if got, want := dirsOf(t, c, s), []string{".pin", "job"}; !slices.Equal(got, want) {
		t.Errorf("the sweep has left %q, want %q", got, want)
	}
	backendtest.WantList(t, s.backend.Locks(""), "job")
	backendtest.WantList(t, s.backend.Marks(""), "job")
}

func TestWhenSweepIsDue(t *testing.T) {
	t.Parallel()
	addr, p := single(t), new(tap)
	s, c := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, addr), operator(t, addr)
	useDir(t, s, "a")
	useDir(t, s, "b")
	locks := s.tree.locks()
	check := func(when string, backlog int32, later time.Duration, want bool) {
		t.Helper()
		_, before, err := c.Get(locks)
		if err != nil {
			t.Fatal(err)
		}
		rules := sweepRules{backlog: backlog, idle: defaultSweepRules.idle}
		last, due := rules.takeTurn(mustConn(t, s), locks, time.UnixMilli(before.Mtime).Add(later))
		if due != want || due && last != before.Mzxid {
			t.Errorf("%s: due is %t, with the transaction %d for %d", when, due, last, before.Mzxid)
		}
	}
	check("with few directories", 2, time.Hour, false)
	check("too soon", 1, time.Minute-time.Millisecond, false)
	check("after a minute", 1, time.Minute, true)
	check("after a leader with a fast clock", 1, -time.Hour, true)
	p.once(opSetData, func() error { _, err := c.Set(locks, nil, -1); return err })
	check("after another client was quicker", 1, time.Hour, false)
	if _, err := c.SetACL(locks, zk.WorldACL(zk.PermCreate|zk.PermRead|zk.PermAdmin), -1); err != nil {
		t.Fatal(err)
	}
	check("without permission to write", 1, time.Hour, false)
	mustAcquire(t, s, "c")
}

// The parent's counter is exhausted on the way, as after 25 days with 1,000 new names a second.
func TestNewNamesStartSweeps(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const root = "/sweep"
	addr := testbed.ZooKeeper(t, 1, testbed.Own(), testbed.ZooKeeperCounters(map[string]int32{root + "/locks": math.MaxInt32 - 3})).Addrs()[0]
	gone, c := newSession(t, root, addr), operator(t, addr)
	for i := range 5 {
		useDir(t, gone, fmt.Sprint("old", i))
	}
	s := newSession(t, root, addr)
	s.backend.sweeper.sweepRules = sweepRules{every: 1, idle: 20 * time.Millisecond}
	names := 0
	eventually(t, "the directories of another client are gone", func() bool {
		names++
		held := mustAcquire(t, s, fmt.Sprint("recent", names))
		mustBeHeld(t, gone, held.request.Name)
		mustRelease(t, held)
		return !slices.ContainsFunc(dirsOf(t, c, s), func(dir string) bool { return dir < "recent" })
	})
}

func TestSweepThatFailsWarns(t *testing.T) {
	t.Parallel()
	addr, warnings := single(t), make(chan error, 1000)
	s := newSession(t, testRoot(t), addr)
	useDir(t, s, "old")
	if _, err := operator(t, addr).SetACL(s.tree.locks(), zk.WorldACL(zk.PermAll&^zk.PermDelete), -1); err != nil {
		t.Fatal(err)
	}
	s.backend.OnWarning(func(err error) { warnings <- err })
	s.backend.sweeper.sweepRules = sweepRules{every: 1}
	names := 0
	eventually(t, "there is a warning", func() bool {
		names++
		mustAcquire(t, s, fmt.Sprint("new", names))
		return len(warnings) > 0
	})
	if err := <-warnings; !errors.Is(err, zk.ErrNoAuth) {
		t.Errorf("warning: %v", err)
	}
}

// A server closes the connection if a request exceeds its jute.maxbuffer. A sweep must not repeat that for ever.
func testSweepGivesUp(t *testing.T) {
	addr, p := single(t), new(tap)
	s := newSession(t, testRoot(t), addr)
	useDir(t, s, "old")
	p.on(func(op int32, _ []byte) error {
		if op == opDelete {
			return errCut
		}
		return nil
	})
	b, ctx := newTestBackend(t, &Options{Root: s.tree.root, Dial: p.dial}, addr), within(t, time.Minute)
	eventually(t, "a sweep has tried to delete", func() bool { // on a busy machine, it may fail before
		if err := b.sweep(ctx, math.MaxInt64); err == nil || ctx.Err() != nil {
			t.Fatalf("after %d deletions, the sweep returns %v", p.count(opDelete), err)
		}
		return p.count(opDelete) > 0
	})
}
