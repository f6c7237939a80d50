// Package distlock provides locks between processes, with one interface over Redis,
// Redlock, ZooKeeper, etcd and PostgreSQL.
//
//	client, err := distlock.Open(ctx, "redis://localhost")
//	...
//	err = distlock.Do(ctx, client, "account/7", func(ctx context.Context, lock *distlock.Lock) error {
//		return withdraw(ctx, lock.Token()) // ctx ends if the lock is lost
//	})
//
// Each backend has a package, such as redisbackend. Import it for [Open], or pass a connection of
// your own to its New. Package membackend needs no server, and is for tests.
//
// # Leases
//
// A lock is a lease: if its holder crashes, the server frees it after the TTL (see
// [WithTTL]). While the holder lives, the Client renews the lease, and retries after
// network errors.
//
// # Lost locks
//
// A Client cannot renew a lease while the server is out of reach. So each holder has a
// deadline on its own clock: the send time of the last request that renewed the lease, plus
// the TTL, minus a margin for clock drift. The lock is lost when this deadline passes,
// which is before the server can give it to somebody else. At that moment, the context that
// [Do] passes to its function ends, and so does [Lock.Context]. Stop the work when its
// context ends.
//
// # Shutdown
//
// [Client.Close] ends the contexts of the work, and waits for the functions of Do and the like
// before it frees their locks. A job of [Once] or [Repeat] that it interrupts runs again.
//
// # Fencing tokens
//
// A process that was paused, by garbage collection or because its machine was suspended,
// can write after its deadline without knowing it. Only the database can refuse that write.
// So each holder gets a larger token than all holders before it; see [Lock.Token].
//
// # Several locks, several holders
//
// [DoAll] holds several names at once. With [Shared], readers hold a lock together, and with
// [WithLimit], up to a given number of callers.
//
// # Holds
//
// [Lock.Detach] lets a lock outlive its process, as a shop needs it for a reserved seat. Any replica
// can then lengthen it with [Client.Extend], and release it with [Client.ForceUnlock].
//
// # Re-entry
//
// Go has no goroutine IDs, so a context carries the lock: [Lock.Context], and the context
// that [Do] passes to its function. If the context given to Lock descends from one that
// carries the same lock, Lock returns [ErrDeadlock]. With the option [Reentrant], it returns
// a second handle on the lock instead.
package distlock
