// Package zkbackend keeps locks in ZooKeeper.
//
// Import it to let distlock.Open use the scheme zookeeper, or call [New]. It needs ZooKeeper 3.5 or
// newer, without SASL.
//
// A lock has one holder at a time even if a minority of the servers fails, and waiters get it in order of
// arrival. The locks of a Client share one session, unless there are many thousands. Its timeout is their TTL, and
// they are lost together.
// docs/deploying/zookeeper.md has the settings, the exact promises, and what happens when a server fails.
//
// # Algorithm
//
// The algorithm is ZooKeeper's recipe for locks. Each contender creates an ephemeral
// sequential node in the directory of the lock. The contender with the oldest
// node holds the lock. Each of the others watches the node before its own, so a release
// wakes one waiter. The fencing token is made of the czxid of the holder's node, which is
// the ID of the transaction that created it. Concurrent calls for different locks are batched
// into one transaction, so different locks can have the same token.
//
// The node of a shared lock has the limit in its name. Its owner holds the lock if all older nodes have
// the same limit, and are fewer than that. Only the first waiter for a semaphore watches the holders, so a
// release wakes a few waiters.
//
// If the lock is free, the reply to the first request says that there are no other nodes.
// So Lock and Unlock take one round trip each. Lock takes two while new and used names alternate.
//
// A server that is cut off from the leader still answers pings and reads, for seconds after
// the leader has ended the session and somebody else has got the lock. So the Client writes
// to a heartbeat node six times in each session timeout, and the deadline of a lock counts
// only from writes that a quorum has confirmed.
//
// The directory of a lock is a container node, which ZooKeeper removes some time after its last child.
// If names come faster than it can do that, Clients help; see docs/deploying/zookeeper.md#a-name-for-each-order.
// When a directory returns, some servers can hide its nodes after a restart. So each node but the first has a twin
// that they cannot hide; see docs/internals/zookeeper.md#how-a-node-gets-hidden.
package zkbackend
