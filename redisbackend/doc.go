// Package redisbackend keeps locks in Redis: on a single server, on a primary with
// replicas and Sentinels, or in a Redis Cluster.
//
// [New] returns a distlock.Client. Acquiring, renewing and releasing a lock take one round
// trip each. Waiters get the lock in order of arrival. A call that has the Client to itself can return up
// to 250 ms after its context was canceled.
//
// Importing the package lets distlock.Open use the schemes redis, redis+sentinel and redis+cluster.
//
// # Guarantees
//
// An exclusive lock has one holder at a time as long as the server keeps its data and its clock
// does not jump forward. A server can lose confirmed writes in a failover, or in a restart
// without "appendfsync always". Then a lock can have two holders. [ReplicaAck] makes such a loss
// less likely, and Options.Quarantine keeps the second holder out, at the price of a pause and under
// the conditions of docs/quarantine.md. If two holders would do harm, use ZooKeeper or etcd.
//
// Fencing tokens increase from holder to holder, even if the server loses its data. So a resource
// that checks tokens refuses the first of two holders. There are two exceptions: a loss of data
// together with a clock that is set back, and a failover that loses a grant, if the new primary
// grants the lock before its clock has reached the time of that grant. That takes a clock that is
// behind, or an old primary that still answers. A quarantine that is long enough prevents both, if
// the clock is behind by less than the TTL.
//
// A shared lock can exceed its limit whenever an exclusive one can get two holders.
//
// # Faults
//
// A restart with all data does no harm, if the server is back before the holder's deadline.
//
// If the key is evicted, flushed or deleted, or the server's clock steps past its expiry, somebody
// else can get the lock at once. The holder learns of the loss at its next renewal. After a restart or
// a failover, it learns of it when it reconnects, if that is earlier. Deleting the key of a shared lock
// takes it from all holders. The marks of Once get lost in the same ways.
//
// If the server's clock steps back, the lock or the place of a crashed process lasts longer, and new
// waiters may overtake earlier ones.
//
// If a request reaches the server long after its caller has given up, it can still acquire
// the lock. This takes a delay of one TTL or three minutes, whichever is less. Nobody holds
// the lock then, and it becomes free after one TTL.
//
// A waiter whose process dies delays the others by at most 3 s. So does one that freezes or is
// cut off, unless its turn comes within 100 ms after its last request. On a hot name it usually
// does. Then the waiter gets the lock, and the others wait for its TTL, as after the crash of a
// holder. A waiter that comes back late may have to queue again. If only the message to a waiter is
// lost, it gets the lock within a second.
//
// # Servers
//
// Set maxmemory-policy to noeviction, or the server may evict locks and marks. docs/redis.md has the
// versions, the other settings of server and client, and the ACL rules. docs/sentinel.md covers
// failovers.
//
// # Algorithm
//
// The algorithm is the pattern for a single instance in
// https://redis.io/docs/latest/develop/use/patterns/distributed-locks/, with a fencing
// token. A lock is a key with an expiry. One script sets the key. Other scripts extend or
// delete it if it still belongs to the caller.
//
// The queue is a sorted set. The script that releases a lock gives it to the first waiter,
// or tells that waiter to ask for it. Waiters also poll at least once a second, which keeps their
// places, and when the lock would expire.
//
// The holders of a shared lock are in a hash, and their expiries in a sorted set. The lock key lasts
// as long as the last of them, so it keeps exclusive callers out.
//
// The fencing token is made from the server's clock, in units of 10 µs, or from the last
// number + 1 if that is larger.
//
// docs/algorithms.md shows the steps, and docs/wire.md describes the keys and values.
package redisbackend
