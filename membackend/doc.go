// Package membackend keeps locks in memory. It is for tests of programs that use distlock.
// It needs no server, and a test can take a lock away from its holder.
//
// The Clients of one [Store] contend for locks like processes that share a server. Waiters
// get a lock in order of arrival. Importing the package lets distlock.Open use memory://name, with
// one store for each name.
//
// The tokens of each Store start at the same small number. So a fenced database that outlives a Store
// refuses the holders of the next one as stale. Create both for each test, or share both.
//
// In a testing/synctest bubble the package uses virtual time, so a test does not really
// wait when a TTL has to expire. Create the Store inside the bubble, or give each bubble
// its own name in the URL.
//
// # For authors of drivers
//
// The package is also the example of a backend. Its driver uses only packages distlock and driver.
// Read driver.go and lock.go first, which are the required part. wait.go, shared.go, mark.go,
// inspect.go, hold.go and list.go each add an optional interface. store.go and queue.go play the
// part of your server. url.go and admin.go use internal packages, so do not copy those two.
package membackend
