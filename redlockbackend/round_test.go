package redlockbackend

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
)

// Calls that are made while a node is busy go to it in one pipeline, and each gets its own reply.
func TestSharedRoundTrips(t *testing.T) {
	const locks = 20
	s := testbed.RedisNodes(t, 1)
	r := open(t, s, addrs(s), &Options{NodeTimeout: ttl})
	name, n := testbed.Name(t), r.nodes[0]
	n.calls.Slow = time.Hour
	r.mustRelease(r.mustAcquire(request(name))) // loads the scripts
	var held []heldLock
	for i := range locks {
		held = append(held, r.mustAcquire(request(fmt.Sprint(name, "-held-", i))))
	}
	var alone atomic.Int32 // scripts outside of pipelines
	busy := make(chan struct{})
	n.c.AddHook(scriptHook(func(_ int, send func() error) error {
		alone.Add(1)
		<-busy
		return send()
	}))
	var wg sync.WaitGroup
	finish := sync.OnceFunc(func() {
		close(busy)
		wg.Wait()
	})
	defer finish()
	wg.Go(func() { _, _ = r.lock(request(name)).acquireOn(n, 1, 1) })
	eventually(t, "the node is busy", func() bool { return alone.Load() == 1 })
	for _, l := range held {
		wg.Go(func() { r.wantHeld(request(name)) })
		wg.Go(func() { r.mustRelease(l) })
	}
	eventually(t, "all calls wait", func() bool { return n.calls.Waiting() == 2*locks })
	finish()
	if got := alone.Load(); got != 1 {
		t.Errorf("%d scripts had a round trip each, want 1", got)
	}
}
