package redisbackend

// formatVersion is the version of the keys and values below. If a client finds another version under
// its prefix, it refuses to work. docs/wire.md describes the keys and values, with examples.
//
//	<prefix>:version             string   "redis 1"
//	<prefix>:{b}:lock:<name>     string   the lock; see redisnode.Value
//	<prefix>:{b}:clock           string   the last number of a lock in the bucket
//	<prefix>:{b}:history         string   from when the server may grant locks; see redisnode.Guard
//	<prefix>:{b}:copies          hash     locks and marks that the server may evict; see copies.lua in redisnode
//	<prefix>:{b}:due             zset     these copies, by the time at which they expire
//	<prefix>:{b}:leases:<name>   zset     holders beyond their expiry; see takeover.go
//	<prefix>:{b}:dead:<owner>    string   a tombstone: the owner can no longer get the lock
//	<prefix>:{b}:done:<name>     string   a mark: the work of the lock is done; a copy of the lock
//	<prefix>:{b}:queue:<name>    zset     the owners that wait, by time of arrival
//	<prefix>:{b}:places:<name>   hash     the details of each waiter; see queue.lua
//	<prefix>:{b}:sharers:<name>  hash     the holders of a shared lock; see sharers.lua
//	<prefix>:{b}:expiries:<name> zset     these holders, by the time at which they expire
//	<prefix>:{b}:inbox:<client>  channel  tells a waiter that its turn has come; see message
//
// b is the bucket of the name, one of 1024. The braces make b the hash tag, so all keys of
// a lock are in the same slot of a Redis Cluster. redisnode.Layout returns the keys.
const formatVersion = "redis 1"
