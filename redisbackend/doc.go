// Package redisbackend keeps locks in Redis: on a single server, on a primary with
// replicas, or in a Redis Cluster.
//
// [New] returns a distlock.Client. Acquiring, renewing and releasing a lock take one round
// trip each. Waiters get the lock in order of arrival.
//
// # Guarantees
//
// A lock has one holder at a time as long as the server keeps its data and its clock does
// not jump forward. A server can lose confirmed writes in a failover, or in a restart
// without "appendfsync always". Then a lock can have two holders. The second one has the
// larger fencing token, so a resource that checks tokens refuses the first one.
// [ReplicaAck] makes such a loss less likely, but not impossible. If two holders would do
// harm, use ZooKeeper or etcd.
//
// Fencing tokens increase from holder to holder, even if the server loses its data. The
// only exception is a loss of data while the server's clock is set back.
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
// The backend needs Redis 6.2 or newer, or 7.0 or newer for a Cluster. It is not tested with
// Sentinel. Set maxmemory-policy to noeviction. Otherwise the server may evict a lock, and
// another client can acquire it.
//
// With ACLs, the user needs these rules. Replace "distlock" if you set Options.Prefix:
//
//	~distlock:* &distlock:* +eval +evalsha +get +set +del +pttl +pexpire +time +ping +info +@pubsub
//	+zadd +zrange +zrem +hset +hget +hdel +hvals +hrandfield
//
// A Cluster also needs +cluster|slots and +command, and ReplicaAck needs +wait. The Client
// tries the commands before the first lock, and returns an error that says what is missing.
// Two permissions are optional:
//
//   - Without SUBSCRIBE, waiters poll, so a released lock may stay free for up to 200 ms.
//     That happens at each turn: eight such clients took a lock only 14 times a second.
//   - Without INFO, the Client cannot check the server's version, role and
//     maxmemory-policy, and logs a warning.
//
// While a slot of a Cluster moves to another shard, the locks in it are renewed as usual.
// Acquiring and releasing them can fail until the move is over, and the Client retries.
//
// # Client settings
//
// In redis.Options, set ContextTimeoutEnabled, so that requests end at the deadline of their
// context. It also makes locks faster if there are few callers. Set DialTimeout well below the
// TTL. Do not disable retries with MaxRetries: if go-redis repeats a request, the lock is still
// acquired only once.
//
// Some firewalls drop idle connections silently. Set ConnMaxIdleTime to less than their limit,
// which is often a few minutes. Otherwise Unlock and TryLock can fail after a quiet time.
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
// The fencing token is made from the server's clock, in units of 10 µs, or from the last
// number + 1 if that is larger.
//
// See docs/guarantees.md for the effects of each fault, docs/design.md for the reasons, and
// docs/wire.md for the keys and values.
package redisbackend
