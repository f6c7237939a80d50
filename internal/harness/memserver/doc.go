// Package memserver simulates a lock server and its faults in memory, and has a driver for it.
// The tests of distlock and of the conformance suite use it, and so does the benchmark.
// Programs use package membackend instead.
//
// A [Store] is the server. The Clients that [New] creates with one Store contend for
// locks like processes that share a server. They reach the Store only by requests.
// [Options] choose what kind of server it is: with a queue or with polling waiters, and
// with one TTL per lock or with sessions.
//
// Fencing numbers come from one counter per Store, so they increase from holder to
// holder. A new Store starts to count at 1 again.
//
// The Store takes the time from time.Now and starts no goroutine. In a testing/synctest
// bubble, it therefore uses virtual time. Create it inside the bubble.
//
// # Faults
//
// [Store.Expire] takes a lock away from its holder. [Store.ExpireAll] ends everything
// that a Client has at the Store. [Store.Partition] cuts a Client off until the partition
// is healed. [Store.Inject] makes single requests fail, hang, or lose their replies.
// [Store.Leftovers] lists what has not been released.
package memserver
