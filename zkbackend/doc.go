// Package zkbackend keeps locks in ZooKeeper.
//
// Importing the package lets distlock.Open use the scheme zookeeper.
//
// # Guarantees
//
// An exclusive lock has one holder at a time, even if servers fail. Waiters get the lock in order
// of arrival, and fencing tokens increase from holder to holder.
//
// Like every lease, a lock has one holder at a time only if the clocks of the client and
// the leader run at about the same rate, and if the holder stops at its deadline. If a
// process is paused beyond its deadline, or its requests arrive too late, only the
// fencing token stops it.
//
// All locks of a Client share one session. One heartbeat renews them, and they are lost
// together. If a holder crashes, its locks become free when the session times out, not when
// the connection breaks. A single lock is lost if somebody deletes its node, as ForceUnlock
// does. If the holder is connected, it learns of this at once, but not before it has held the
// lock for 0.1 to 0.2 s. A lock is also lost if, after a reconnect, its directory's list lacks its node.
//
// # Faults
//
// If a server does not answer a request within a second, the Client turns to the other
// servers, repeats its calls there, and usually keeps its locks. It waits less if the session timeout
// is below 8 s, and longer if all servers are slow. It also leaves a read-only server. Calls wait for an
// election, and locks stay held if it ends before their deadlines.
//
// A holder that is cut off, or whose server is cut off from the leader, loses its locks at their
// deadline, before the session can expire. So do all holders while the majority is lost. The Client
// then ends the session, which frees the locks if only the replies were lost. It tries that for one TTL,
// since each attempt may extend the session. If all servers were down for longer, the locks are free one
// TTL after they are back.
//
// With enforceQuota, Lock waits and TryLock fails at a hard quota, while held locks are still renewed and
// released. Concurrent calls can exceed the quota. Lock retries a request that the server throttles.
// These refusals are permanent errors:
//
//   - enforce.auth.enabled without matching credentials, and sessionRequireClientSASLAuth
//   - localSessionsEnabled without localSessionsUpgradingEnabled
//   - a refused certificate or TLS version, unless another server may still answer, or the Client
//     has been connected before
//
// # Servers
//
// ZooKeeper 3.5 or later is required. The servers must meet these conditions. Otherwise a
// lock can have two holders:
//
//   - The session timeout is at least two ticks. Servers enforce this by default. If yours
//     have a shorter minSessionTimeout, set distlock.WithTTL to two ticks or more.
//   - The leader's pings are late by less than a sixteenth of the session timeout.
//   - The client is not connected to an observer that follows a follower (observerMasterPort).
//   - All servers have the same minSessionTimeout and maxSessionTimeout. If the Client sees
//     that a server has shortened the timeout, it gives up the session and its locks.
//   - From 3.8.5 and 3.9.4 on, the ensemble is set to keep empty directories. Otherwise a restart can
//     hide a holder's node. docs/zookeeper.md#hidden-nodes has the settings, and the Client's guards.
//
// # Permissions
//
// The Client needs permission to read, write, create and delete under Options.Root, and to
// create Root if it does not exist. It does not support SASL. If a holder may no longer read its
// node, it may not learn that the node is deleted.
//
// With Options.Auth, the nodes that a Client creates are private, which locks out clients
// without the same credentials. docs/zookeeper.md says how to introduce them in a running fleet.
//
// # Session timeout
//
// distlock.WithTTL requests the session timeout. By default servers grant between 2 and 20
// ticks, which is 4 to 40 seconds with the usual tick. Below 2 s, a busy machine loses
// locks. A separate TTL for a single lock is not supported.
//
// It takes up to three heartbeats to prove that the session lives, so a lock's deadline is between
// half a timeout and a whole one ahead. If a request takes more than a fiftieth of the timeout, it is
// down to a third. That is too little for the largest safety margin: use a longer TTL or a shorter
// margin then. docs/zookeeper.md has the timeout that outlasts a frozen leader.
//
// # Limits
//
// The paths of the locks that a Client holds or waits for may add up to 2 MB. Beyond that, Lock
// and TryLock return an error, since ZooKeeper could not end the session. With the default Root,
// this is enough for 25,000 names of 20 letters, or 10,000 names of 140. Each byte other than an
// ASCII letter, a digit, "_" and "-" counts as three. For more locks, use several Clients. The
// limit assumes that the servers' jute.maxbuffer has not been lowered. Below 128 KB, they may also
// refuse batches of requests for several locks.
//
// A call that is refused, as a TryLock or with ErrLimit, is in the queue for a moment. That can make
// another TryLock fail although the lock is free or has room.
//
// A reader or semaphore holder that is not alone lists the whole queue, so its cost grows with the holders.
// A waiter for a semaphore that is not the first in line reads the directory's counters every second.
// It lists the queue too if enough nodes have left, including those of refused calls.
//
// ZooKeeper runs out of sequence numbers after 2³¹ attempts on a lock that is always in use.
// The lock still works. But until its queue is empty once, each attempt reads all nodes in the
// queue, and a semaphore's waiters do so every second. A contender that stalls while it joins can
// then cost later waiters their places.
// docs/wire.md#exhausted-counters has the limits with older clients and servers.
//
// If you set up an ensemble again without its data, fencing tokens start again as well.
// Stores that remember larger tokens then refuse the new ones. A Client that sees the tokens fall logs a warning.
//
// Inspect, Watch, ForceUnlock, lists and sweeps share a second session, which ends 10 s after the last call.
// Each call costs one write, which makes the server catch up with the leader. Info.Requested is
// the time on the server's clock.
//
// A Client ignores the locks of other libraries, so the two do not exclude each other.
// docs/migrating.md says how to move a running fleet, and docs/wire.md describes the nodes.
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
// If names come faster than it can do that, Clients help; see docs/zookeeper.md#a-name-for-each-order.
// The parent, "locks", is persistent, unless an older client has created it; see docs/zookeeper.md#older-roots.
package zkbackend
