//go:build compat

package compat

import (
	"testing"

	"example.com/distlock/internal/harness/testbed"
)

// testEvictingServers lets both versions use servers on which they keep copies of their locks. A copy must bring
// back a lock that was evicted, and must not bring back one that was released.
func testEvictingServers(t *testing.T, backend string, released, current version) {
	addrs := testbed.Addrs(testbed.RedisNodes(t, redisNodes[backend], testbed.Own(), testbed.RedisArgs("--maxmemory-policy", "volatile-lru")))
	start := func(v version) *process { return v.start(t, "locks", backend, addrs) }
	old, upgraded, next := start(released), start(current), start(current)
	bothWays(t, old, upgraded, checkMark)
	bothWays(t, old, upgraded, func(t *testing.T, holder, rival *process, name string) {
		holder.ask("lock %q", name)
		for _, addr := range addrs {
			must(t, admin(t, addr).Del(t.Context(), redisLayouts[backend].Lock(name)).Err())
		}
		refused(t, rival, name)
		holder.expect("ok", "unlock %q", name)
	})
	checkGone := func(name string) {
		t.Helper()
		if queues(backend) {
			next.expect("granted", "probe %q", name)
		} else { // the slowest node may still have the lock
			eventually(t, "the lock is free", func() bool { return next.ask("probe %q", name) == "granted" })
		}
	}
	bothWays(t, old, upgraded, func(t *testing.T, holder, rival *process, name string) {
		checkExclusion(t, holder, rival, name)
		checkGone(name)
	})
	checkTurns(t, []*process{old, upgraded, next}, nil, 0)
	if !queues(backend) {
		return
	}

	sharers := []*process{start(released), start(current)}
	for _, p := range sharers {
		p.expect("ok", "limit 2")
	}
	for _, writer := range []*process{old, upgraded} {
		for _, arriving := range rotations(sharers) {
			for _, leaving := range rotations(sharers) {
				t.Logf("%v hands over to the sharers %v, which leave in the order %v", writer, arriving, leaving)
				name := testbed.Name(t)
				writer.ask("lock %q", name)
				for i, p := range arriving {
					enqueue(t, p, name, writer, i+1)
				}
				writer.expect("ok", "unlock %q", name)
				for _, p := range arriving {
					token(t, p.read())
				}
				for _, p := range leaving {
					refused(t, next, name)
					p.expect("ok", "unlock %q", name)
				}
				checkGone(name)
			}
		}
	}
	checkTurns(t, []*process{old, upgraded}, sharers, len(sharers))
}
