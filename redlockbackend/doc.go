// Package redlockbackend keeps locks on several independent Redis servers, called nodes.
// It uses the Redlock algorithm and adds fencing tokens.
//
// A client holds a lock while it owns the lock's key on a majority of the nodes. So locks
// keep working while a minority of the nodes is down: two of five.
//
// Importing the package lets distlock.Open use the scheme redlock.
//
// # Guarantees
//
// Mutual exclusion is likely, but not certain. A second client can get a lock that is still
// in use if
//
//   - a node loses a lock that it has granted, for example in a restart without its data,
//     and Options.Quarantine is not set,
//   - a replica takes the place of a node that still answers some clients, even with a quarantine,
//   - the clock of a node jumps, or
//   - the holder is suspended and does not notice that its lease has expired.
//
// Fencing tokens increase from holder to holder, even if there are two at once. So a
// database that checks tokens refuses the writes of the earlier holder. Tokens can get out
// of order only if a node loses its data less than 4 s, plus the difference between the
// nodes' clocks, after a grant that needed its vote.
//
// If two holders would do harm, use ZooKeeper or etcd.
//
// Waiters take turns, but not strictly in order of arrival, and TryLock can overtake them. A dead
// waiter or a lost notification leaves a free lock unused for at most 1.25 s. TryLock may report a
// lock as held for a moment after Unlock: Unlock returns when a majority of the nodes has
// released the lock, and slow nodes may still be busy with several releases.
//
// Shared locks are not supported, since majorities do not enforce a limit: three nodes that admit
// two holders each have six places, which is a majority for three clients.
//
// # Faults
//
// While a minority is down or slow, hot names get slower. An attempt that the majority refuses waits
// for a slow node for 50 ms or Options.NodeTimeout, and longer only while orphaned keys make that node
// decisive. Keys that a crashed client has left on a minority cost a waiter at most one such pause, and
// do not affect TryLock.
//
// While a majority is down, nobody gets a lock, and holders lose theirs at their deadlines. If the
// nodes have lost a lock, its holder learns of that at its next renewal.
//
// # Errors
//
// An operation succeeds if a majority of the nodes agrees, whatever is wrong with the
// others. If too many nodes fail, the error contains a [QuorumError], which has the error of
// each failed node. Inspect and ForceUnlock fail if so many nodes are down that the others
// cannot tell whether the lock is held. Info.Requested is the earliest time among the nodes that have
// answered, so it can differ a little from call to call.
//
// # Servers
//
// Use an odd number of independent servers, normally five, with maxmemory-policy noeviction,
// synchronized clocks and no replicas. Set Options.Quarantine, or appendfsync always. docs/redis.md has
// the other settings of servers and clients, and the ACL rules.
//
// # Algorithm
//
// The client sends each request to all nodes at the same time, as described in
// https://redis.io/docs/latest/develop/use/patterns/distributed-locks/. The time that it
// takes to acquire a lock is subtracted from the TTL. If no majority grants the lock, the
// client releases it on the nodes that did. Concurrent calls share round trips to each node.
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
