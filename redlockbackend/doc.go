// Package redlockbackend keeps locks on several independent Redis servers, called nodes.
// It uses the Redlock algorithm and adds fencing tokens.
//
// A client holds a lock while it owns the lock's key on a majority of the nodes. So locks
// keep working while a minority of the nodes is down: two of five.
//
// Import the package to let distlock.Open use the scheme redlock, or pass your own clients of
// go-redis to [New]. If too many nodes fail, the error of a call contains a [QuorumError].
//
// A node that may have lost locks votes for none until their holders have stopped; see Options.Quarantine.
// On a node that evicts keys, locks and marks get copies. There are no shared locks.
// docs/deploying/redlock.md has the settings, the exact promises, and what happens when a node fails.
//
// # Algorithm
//
// The client sends each request to all nodes at the same time, as described in
// https://redis.io/docs/latest/develop/use/patterns/distributed-locks/. The time that it
// takes to acquire a lock is subtracted from the TTL. If no majority grants the lock, the
// client releases it on the nodes that did. Concurrent calls share round trips to each node.
//
// If several clients ask at once, each may get a minority. Then one of them tries again while the others
// watch. TryLock reports that the lock is held only when it has seen a rival's key on a majority.
//
// A node that refuses a waiter puts it into a queue, and a release wakes only the first waiter,
// which then asks all nodes. While clients compete for a lock, they join the queue on one node,
// which an earlier holder has chosen. If that node fails or their turn does not come soon, they
// join it on all nodes. The queues only save requests: exclusion does not depend on them.
//
// A renewal also needs a majority. It gives the lock back to nodes that have lost it.
// Otherwise a lock that is held for a long time could lose its majority node by node. If a
// node cannot be reached during a release, the lock is removed there when the node answers
// again.
//
// The fencing token contains a number that a majority of the nodes has accepted:
//
//  1. The client proposes the time of its clock. A node that grants the lock also accepts
//     the number if it is larger than all numbers that the node has accepted before, and
//     within 2 s of the node's clock.
//  2. If no majority accepts the number, the client proposes the largest number that the
//     nodes have reported, plus 1.
//
// Any two holders share a node that has accepted both of their numbers, one after the other.
// So the later holder has the larger number, even if clocks are wrong. Clocks matter only
// after a node has lost its data: then the 2 s limit keeps it from accepting old numbers.
package redlockbackend
