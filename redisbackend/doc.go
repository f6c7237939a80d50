// Package redisbackend keeps locks in Redis: on a single server, on a primary with
// replicas and Sentinels, or in a Redis Cluster.
//
// Import it to let distlock.Open use the schemes redis, redis+sentinel and redis+cluster, or pass
// your own client of go-redis to [New].
//
// The server must be Redis 6.0 or newer, or Valkey. Shared locks need Redis 6.2.
//
// A restart, flush or failover can lose a lock. The server then grants none until the holders have
// stopped; see Options.Quarantine. On a server that evicts keys, locks and marks get copies.
// docs/deploying/redis.md has the settings, the exact promises, and what happens when a server fails.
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
// docs/internals/redis.md shows the steps, and docs/wire.md describes the keys and values.
package redisbackend
