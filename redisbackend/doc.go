// Package redisbackend keeps locks in Redis: on a single server, on a primary with
// replicas and Sentinels, or in a Redis Cluster.
//
// [New] returns a distlock.Client. Acquiring, renewing and releasing a lock take one round
// trip each. Waiters get the lock in order of arrival.
//
// Importing the package lets distlock.Open use the schemes redis, redis+sentinel and redis+cluster.
//
// # Guarantees
//
// An exclusive lock has one holder at a time as long as the server keeps its data and its clock
// does not jump forward. A server can lose confirmed writes in a failover, or in a restart
// without "appendfsync always". Then a lock can have two holders. [ReplicaAck] makes such a loss
// less likely, and Options.Quarantine keeps the second holder out, at the price of a pause. If two
// holders would do harm, use ZooKeeper or etcd.
//
// Fencing tokens increase from holder to holder, even if the server loses its data. So a resource
// that checks tokens refuses the first of two holders. The exception is a loss of data together
// with a clock that is set back, or a failover to a replica whose clock is behind.
//
// If a request reaches the server long after its caller has given up, it can still acquire
// the lock. This takes a delay of one TTL or three minutes, whichever is less. Nobody holds
// the lock then, and it becomes free after one TTL.
//
// A waiter whose process dies delays the others by at most 3 s. So does one that freezes or is
// cut off, unless its turn comes within 100 ms after its last request. On a hot name it usually
// does. Then the waiter gets the lock, and the others wait for its TTL, as after the crash of a
// holder. So give hot names a short TTL.
//
// # Servers
//
// The backend needs Redis 6.2 or newer, or Valkey. A Cluster needs Redis 7.0 or newer. Set
// maxmemory-policy to noeviction. Otherwise the server may evict a lock, which another client can
// then acquire, or the mark of a job, which then runs again.
//
// In redis.Options, set ContextTimeoutEnabled, and a DialTimeout well below the TTL.
//
// docs/servers.md has the tested deployments, their settings and ACL rules, and what happens in a
// failover. The Client tries its commands before the first lock, and returns an error that says
// what is missing.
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
// See docs/guarantees.md for the effects of each fault, docs/design.md for the reasons, and
// docs/wire.md for the keys and values.
package redisbackend
