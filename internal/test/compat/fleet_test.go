//go:build compat

package compat

import (
	"slices"
	"strconv"
	"testing"

	"example.com/distlock/internal/harness/testbed"
)

// testFleet lets processes of both versions use the same locks at once. Each version has two, since it may treat
// its own entries in a queue differently.
func testFleet(t *testing.T, backend string, addrs []string, released, current version) {
	start := func() (fleet []*process) {
		for _, v := range []version{released, released, current, current} {
			fleet = append(fleet, v.start(t, "locks", backend, addrs))
		}
		return fleet
	}
	writers := start()
	for _, order := range rotations(writers) {
		checkOneHolder(t, order[0], order[1:])
	}
	checkTurns(t, writers, nil, 0)
	if !queues(backend) {
		return
	}

	sharers := start()
	t.Log("readers")
	for _, p := range sharers {
		p.expect("ok", "limit none")
	}
	for _, order := range rotations(sharers) {
		checkHoldTogether(t, order, writers)
	}
	checkTurns(t, writers, sharers, len(sharers))

	t.Log("a semaphore")
	limit := len(sharers) - 1
	for _, p := range sharers {
		p.expect("ok", "limit %d", limit)
	}
	for _, order := range rotations(sharers) {
		checkHoldTogether(t, order[:limit], slices.Concat(order[limit:], writers))
	}
	checkTurns(t, writers, sharers, limit)
}

// rotations returns the fleet once with each process in front.
func rotations(fleet []*process) (orders [][]*process) {
	for i := range fleet {
		orders = append(orders, slices.Concat(fleet[i:], fleet[:i]))
	}
	return orders
}

// checkOneHolder checks that all rivals see the holder, and are refused.
func checkOneHolder(t *testing.T, holder *process, rivals []*process) {
	name := testbed.Name(t)
	held := holder.ask("lock %q", name)
	for _, p := range rivals {
		refused(t, p, name)
		p.expect(held, "holder %q", name)
	}
	holder.expect("ok", "unlock %q", name)
}

// checkHoldTogether checks that all holders get in without waiting, count each other, and keep the rivals out.
func checkHoldTogether(t *testing.T, holders, rivals []*process) {
	name := testbed.Name(t)
	for i, p := range holders {
		if p.ask("try %q", name) == "held" {
			t.Fatalf("%v is refused beside %v, although there is room", p, holders[:i])
		}
	}
	for _, p := range rivals {
		refused(t, p, name)
	}
	for _, p := range holders {
		p.expect(strconv.Itoa(len(holders)), "holders %q", name)
	}
	for _, p := range holders {
		p.expect("ok", "unlock %q", name)
	}
}
