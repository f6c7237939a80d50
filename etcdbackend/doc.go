// Package etcdbackend keeps locks in etcd.
//
// Import it to let distlock.Open use the scheme etcd, or pass your own clientv3.Client to [New].
// It needs etcd 3.5.13 or newer, with --auto-compaction-retention.
//
// A lock has one holder at a time even if a minority of the members fails, and waiters get it in order of
// arrival. Up to 256 locks of a Client share a lease, so they are renewed together and lost together.
// docs/deploying/etcd.md has the settings, the exact promises, and what happens when a member fails.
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
// lock.go has the recipe, wait.go and shared.go the waiting, and hold.go the detached locks. docs/wire.md describes
// the keys and values.
package etcdbackend
