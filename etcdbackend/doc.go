// Package etcdbackend keeps locks in etcd.
//
// [New] returns a distlock.Client for an etcd cluster. Waiters get a lock in the order in
// which they joined its queue. Acquiring a free lock takes one request, and releasing it
// another. If many goroutines use different locks at the same time, their requests are batched.
//
// Importing the package lets distlock.Open use the scheme etcd.
//
// # Guarantees
//
// An exclusive lock has one holder at a time, even if a minority of the members fails. As with every
// lease, this assumes that the clocks of client and server run at about the same rate,
// and that the holder stops at its deadline. If a process is paused beyond its deadline,
// or its last request arrives late, only the fencing token can stop it.
//
// Fencing tokens grow from holder to holder as long as the cluster keeps its data. If you
// restore the cluster from a backup, use the options --bump-revision and --mark-compacted
// of etcdutl snapshot restore. Otherwise tokens may start again at lower numbers. A Client
// that sees this logs a warning.
// A restore also brings back locks that were released after the backup. The Client that held
// such a lock deletes it at its next renewal. If that Client is gone, the lock expires. Holders of
// newer locks learn of their loss at the next renewal, and an Unlock before that may return nil.
//
// Up to 256 locks of a Client with the same TTL share a lease. They are renewed together,
// and lost together. Acquiring a lock does not renew the lease, so a new lock can
// have less than its full TTL left.
//
// After each change of the leader, the locks move to a new lease, since a former leader that
// wakes up may revoke the old one. A cluster at its quota does not allow the move. Holders then lose
// their locks at their deadlines, unless the cluster is repaired first.
//
// If somebody revokes the lease, deletes the key of a lock or calls ForceUnlock, the
// holder notices it at the next renewal. A waiter may get the lock before that. If the holder
// cannot read its keys then, further renewals fail until it can.
//
// Each contender for a shared lock reads the whole queue when it joins, so that cost grows with the number of
// holders and waiters. One that is refused, as a TryLock or with ErrLimit, can be in the queue for a moment.
// That can make another TryLock fail although there is room.
//
// A waiter checks its place once a second. That cost does not depend on the length of the queue, but for a
// semaphore it grows with the limit. A waiter for a semaphore may get a free place about a second late if
// one ahead of it has crashed or runs an earlier release, or if the cluster is at its quota.
//
// # Servers
//
// The backend needs etcd 3.5.13 or later. In older versions, a leader whose disk hangs
// may renew leases that no longer exist. Versions before 3.5.23, and 3.6 versions before
// 3.6.5, may renew a lease that was just revoked. The backend detects this at the next
// renewal, but update such servers anyway.
//
// Some servers, such as 3.6.5, tell their version only to root. For other users, the backend then
// skips the check of the version.
//
// Set --auto-compaction-retention, or etcd reaches its quota and refuses all writes. docs/etcd.md has
// the other settings of servers and client, and the permissions.
//
// TTLs are rounded up to whole seconds. The shortest is 2 s, since servers with the
// default election timeout grant no less. If a server grants a longer TTL than requested,
// the Client uses the longer one.
//
// # Outages
//
// If a member does not answer a request within half a second, the request is sent again. The
// timeout is longer if the cluster is slow. If a member is silent or has no leader, the Client also
// connects to all endpoints again, and uses the first new connection that reaches a leader. That
// works behind a load balancer too, and does not affect other users of the clientv3.Client.
//
// When the leader dies, the other members need one to two election timeouts, of a second by default,
// to elect a new one. Half a second later, locks usually work again. A planned change of the leader
// fails no call. If the member that serves a waiter stops responding, the waiter notices a release
// about two seconds late.
//
// While no member can be reached, the Client makes the connection of its clientv3.Client
// try again about once a second. By itself, gRPC would pause for up to two minutes. If the network
// drops the packets, the operating system's pauses come on top.
//
// Without a majority, nobody gets a lock, and holders lose theirs at their deadlines. These locks come
// free when the cluster is back, or a TTL later if their Client is gone.
//
// If a holder crashes, its lock becomes free when the TTL has passed. This can take up to
// two TTLs if the leader crashes too, because a new leader restarts the TTL of all
// leases.
//
// # Inspection
//
// Inspect returns the metadata of the holder, and the time when the holder asked for the
// lock, by the holder's clock. To see both for all locks and waiters, run
//
//	etcdctl get --prefix distlock/lock/
//
// A Mutex of etcd's concurrency package and a lock exclude each other only if the Mutex uses
// the lock's directory, in which the name is escaped. For example, "etcdctl lock
// distlock/lock/job" acquires the lock "job", but "account/7" needs distlock/lock/account%2F7.
// For such a holder, Inspect does not know the time. To replace a Mutex in a running fleet, see
// docs/migrating.md.
//
// # Algorithm
//
// The algorithm is the queue of etcd's concurrency package. Each attempt to acquire a
// lock puts a key into the directory of the lock. The key with the lowest create revision
// holds the lock, and the fencing token is made from that revision. Every other contender
// watches the key before its own. Keys without a lease are ignored, since nobody would
// ever delete them. But if somebody takes the lease off a key, those who already wait for it go on waiting.
//
// The key of a shared lock ends with its limit. A reader watches the last writer ahead of it. Of a semaphore's
// waiters, only the first watches the whole directory. Each other one watches a waiter ahead, who writes its
// key again when it gets the lock.
//
// An abandoned attempt leaves nothing in the queue, even if its request arrives late: the
// Client writes an abort key, which makes the late request fail. A lease has at most 64
// abort keys, and they are deleted with it.
//
// lock.go has the recipe, and wait.go and shared.go the waiting. docs/wire.md describes the keys and values.
package etcdbackend
