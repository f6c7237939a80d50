package redlockbackend

import (
	"context"
	"time"

	"example.com/distlock/driver"
)

// The first poll for a contended lock is almost always refused. So it goes to one node, the gate,
// and the waiter takes a place only in that node's queue. If its turn does not come soon, it asks
// all nodes, and takes a place on each.
//
// A holder that knows no recent gate, or one that has failed, wakes all waiters with its release.
// It also chooses the next gate: a random node of its majority. The release message of that node
// has a suffix. So all waiters learn of the same node, in whatever order they list the nodes. They
// ask it first, and only the waiter that gets the lock there goes on.
//
// So the gate also moves away from a node that is dead, slow, or has an orphaned key. Sorting the nodes
// would need names on which all clients agree. But addresses differ between clients, and run_id needs
// INFO and changes with each restart. The fastest node would favor the clients in its zone.
//
// The gate only saves requests. A lock still needs a majority, which need not include the gate. TryLock
// asks no gate, since one node cannot tell whether the lock is held.
type gate struct {
	node  *node     // nil until a release has named one
	named time.Time // when that was
}

// gateSuffix follows the owner in the release message of the gate.
const gateSuffix = "*"

// gateLife is how long holders keep a gate. Then they name a new one, since the old one may have
// become slow, or some waiters may have missed its message.
const gateLife = time.Second

func (g gate) recent() bool { return g.node != nil && time.Since(g.named) < gateLife }

// askGate sends the request of r to the gate. It returns a HeldError if another owner was there
// first. Otherwise the caller goes on with r.
func (l *lock) askGate(ctx context.Context, r *round[vote], gate *node) *driver.HeldError {
	if gate.silent.Load() {
		return nil
	}
	r.send(gate)
	select {
	case a := <-r.answers:
		if v := a.value; v.verdict == "held" {
			l.waiter.refusedBy(v)
			// There will be no notification if that owner gets no majority, or if the gate fails.
			return &driver.HeldError{Remaining: min(v.left, l.minorityTimeout()), Metadata: v.metadata}
		}
		r.answers <- a // the vote counts
	case <-time.After(l.minorityTimeout() / 4):
		gate.silent.Store(true) // until it answers
	case <-ctx.Done():
	}
	return nil
}

// gateWorks reports whether the release can be expected to remove the lock from the gate. Otherwise
// it would not wake the waiters that have their only place there. The mutex is held.
func (l *lock) gateWorks() bool {
	if l.gate == nil || l.gate.silent.Load() {
		return false
	}
	s := l.nodes[l.gate.index]
	return s.has || s.unresolved > 0
}
