package redisbackend

import (
	"errors"
	"fmt"
	"testing"

	"example.com/distlock/driver"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/expect"
)

// scattered returns a server that evicts, and a client that keeps copies in each bucket. Package compat tests the copies of
// a real 0.6.0. Here, a client without INFO in scripts keeps them in the same keys.
func scattered(t *testing.T) (s *site, old *node) {
	s = evicting(t, "volatile-lru")
	old = (&site{Server: s.Server, t: t, editor: noInfoInScripts}).busy()
	eventually(t, "the sweep is over", func() bool {
		return old.exists(old.layout.Copies(redisnode.Buckets-1)) && old.exists(old.layout.Copies(1))
	})
	return s, old
}

func (n *node) wantMarked(name string, want bool) {
	n.t.Helper()
	if marked, err := n.lock(request(name)).Marked(n.t.Context()); marked != want || err != nil {
		n.t.Fatalf("Marked of %s = %t, %v", name, marked, err)
	}
}

func TestCopiesOfAllBucketsAreGathered(t *testing.T) {
	t.Parallel()
	const marks = 600 // more than one script takes
	s, old := scattered(t)
	for i := range marks {
		old.mark(fmt.Sprint("job", i))
	}
	hold := old.acquire(request("hold"))
	sharer := old.acquireLock(old.NewSharedLock(request("shared"), 2).(*lock))
	old.evict()

	n := s.open(Options{})
	n.endQuarantine()
	for _, client := range []*node{n, old} {
		old.evict()
		for i := range marks {
			client.wantMarked(fmt.Sprint("job", i), true)
		}
		client.wantHeld(client.lock(request("hold")))
		client.wantHeld(client.lock(request("shared")))
	}

	expect.NoError(t, n.Remove(t.Context(), "hold", hold.Number))
	expect.NoError(t, n.Remove(t.Context(), "shared", sharer.Number))
	for _, removed := range []heldLock{hold, sharer} {
		if err := removed.Renew(t.Context()); !errors.Is(err, driver.ErrNotHeld) {
			t.Errorf("Renew of a removed lock: %v", err)
		}
	}
	_, err := n.Forget(t.Context(), "job1")
	expect.NoError(t, err)
	old.wantMarked("job1", false)
}

func TestCopyIsGatheredOnce(t *testing.T) {
	t.Parallel()
	s, old := scattered(t)
	hold := old.acquire(request("hold"))
	n := s.open(Options{})
	n.endQuarantine()
	expect.NoError(t, n.lock(hold.Request).Release(t.Context()))
	s.open(Options{}).acquire(request("hold"))
}

// An operator's command sees what only has a copy. It brings back nothing that has been released or forgotten since.
func TestToolGathersOnlyWhatIsEvicted(t *testing.T) {
	t.Parallel()
	const marks = 600 // more than one script passes over
	s, old := scattered(t)
	for i := range marks {
		old.mark(fmt.Sprint("job", i))
	}
	evicted, released := old.acquire(request("evicted")), old.acquire(request("released"))
	s.do("DEL", old.layout.Lock("evicted"))
	tool := openExactly(t, s.Addr(), &Options{Prefix: defaultPrefix})
	tool.layout.Visitor = true
	expect.NoError(t, tool.check())
	if copied := tool.copied(); len(copied) > 1+marks/100 { // a few marks belong to the first bucket
		t.Errorf("the first bucket has %d copies", len(copied))
	}
	expect.NoError(t, released.Release(t.Context()))
	for name, want := range map[string]uint64{"evicted": evicted.Number, "released": 0} {
		if info, err := tool.Inspect(t.Context(), name); info.Number != want || err != nil {
			t.Errorf("Inspect of %s = %+v, %v; want the number %d", name, info, err, want)
		}
	}
}
