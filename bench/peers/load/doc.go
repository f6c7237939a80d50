// Command load checks that a Client keeps working under the load of a service. It starts the servers of each
// backend, prints a Markdown table of results beside their goals, and fails if a goal is missed. A full run
// takes about an hour, and needs an idle machine.
//
//	go run -C bench/peers ./load -backends redis,etcd -rows outage,flood
//	go run -C bench/peers ./load -rows age,fleet -seed 7
//
// A service gets requests whether or not the last one is done. So the load generator, vegeta, starts calls at a
// constant rate. Its HTTP requests become function calls, without a socket. The run fails if it starts less than
// 95 % of the planned calls.
//
// Each Client has its own fault proxies. Unless a row says otherwise, they add 2 ms to a round trip, calls wait
// for at most 1 s, and the TTL is the default. The work under a lock takes no time.
//
// # Rows
//
// The rows measure what depends on real drivers and connections. Package internal/test/service simulates other loads.
//
// outage: for 60 s, the proxies hold back all data, and connecting hangs. The round trip is 20 ms. Two Clients each
// make 200 calls a second on new names. One is cut off after 2 s, the other before its first call. Recovery is the
// share of successes among the calls that begin 3 to 7 s after the outage. Connections and attempts are counted for
// the server that gets most.
//
// flood: calls for new names arrive at ten times the peak rate for 15 s, while the Client holds 100 locks with a TTL
// of 10 s. Then the rate falls to half the peak, and recovery is measured as after an outage. A lock counts as lost if
// the Client or, at Unlock, the server says so. A small machine cannot overload Redis. So the proxies pass only as
// many bytes of requests in a second as a lone caller sends for 300 locks. The peak is the better rate of 16 and 160
// callers in a closed loop, without timeouts. On etcd, the Client uses only one member.
//
// scale: one DoAll with n names, n waiters for one name, and n readers that hold one name together. The results
// are the CPU time and the allocated heap bytes for 10n, divided by those for n. Each is the median of five rounds,
// after a job of 10n that does not count. There are no proxies, since they would count too. n is 200 on the backends
// that wait for a disk, and otherwise 1,000. Growth must be linear, except for readers on
// ZooKeeper. There each reader must list the whole queue, so growth may be quadratic.
//
// Redlock has no readers, so those cells have a dash.
//
// # Rules
//
// The rows age and fleet check that small trouble stays small. Each starts its own deployment as local
// processes, with passwords, TLS, and the default TTL and quarantine. Here redis is three
// servers with Sentinel. Only these rows have the backends redis+cluster, with three shards of two servers, and
// postgres, with a synchronous standby. The Clients of each deployment run in a separate process, and -parallel says
// how many of those run at a time. A fleet counts as four, so that by default it has two cores. With less, the fleets take
// the CPU from each other's handshakes and logins.
//
// -seed decides the order, sizes and victims of the changes, but not the timing of calls. -changes selects some of
// them. Changes to the network, hang-ups and broken servers last until the row ends.
//
//   - latency-up, latency-down: the round trip becomes 50 to 80 ms, or at most 5 ms.
//   - jitter: data takes a random time longer in each direction, whose limit is 5 to 15 ms.
//   - hang-ups: 20 to 30 % of the callers cancel within two round trips. Their calls never count as failed.
//   - bursts: there are no calls until the comparison, which has two bursts of 50 to 100 calls.
//   - idle: there are no calls until the comparison, which has only ten calls in 1 s.
//   - slow-holder: another Client holds a name for 2.5 to 4 s. Callers that time out ask again, and wait for 30 s.
//   - pause: the leader or primary freezes for 2.5 to 3.5 s. On Redlock, a random node stands for the leader.
//   - failover: Redis and PostgreSQL make a planned failover. The others restart their leader.
//   - switch-off: the leader goes silent, and so does a Sentinel or a second Redlock node. Connecting to them hangs.
//     Their open connections either end, as in a shutdown, or get no more replies, as in a loss of power.
//   - full-shard, dead-shard: both servers of a Cluster's shard run out of memory, or are switched off.
//
// Three more changes replace the network's latency, and end after their comparison. On ZooKeeper and PostgreSQL, their
// round trips are a fifth as long.
//
//   - wide-jitter: the round trip varies from 100 to 700 ms.
//   - waves: the round trip is 300 ms for 3 s in every 12. The comparison takes 6 s, and spans the second wave.
//   - cpu-quota: no data passes for 60 to 90 ms in every 100, as if the servers had used up a CPU quota.
//
// age: a Client is as good as the plain recipe. Each makes 100 calls a second on new names through all changes, over the
// same network. Half of the Client's calls use Lock, and half TryLock. A call fails unless it gets its lock within 1 s, and
// then releases it. From 10 s after each change, both make the same calls for 4 s. The result is the difference between
// their shares of failed calls. If the recipe fails over 80 % of the callers that do not hang up, it excuses no failure.
// Refusals for safety stay out of the comparison: the 10 s begin after a quarantine, and no change takes away a majority
// or a needed replica.
//
// The plain recipes are SET NX PX and a compare-and-delete through redsync, zk.Lock, etcd's Mutex, and INSERT and DELETE
// through pgxpool. go-redis has its defaults, except for a pool of up to 200 connections. On PostgreSQL, the Client and the
// recipe each have up to 32, and the recipe gives a statement 5 s more after its caller has given up.
//
// fleet: a disturbance does not multiply the load. 200 Clients without proxies hold one lock each, and together make
// 40 calls a second. Two of them also contend for 15 names a second. The minute that begins with a pause, failover or
// switch-off may have three times the requests, logins and new connections of a quiet minute, plus three for each
// Client. Sentinel, ZooKeeper, etcd and PostgreSQL need more connections after some changes, and allowance.go derives
// how many.
// The quiet rates are measured for 20 s, in which 99 % of the calls must succeed. A request to PostgreSQL is a write to
// its socket. Attempts to reach a silent machine are no connections. Those that a stopped ZooKeeper server refuses have
// their own limit. etcd counts its logins, and on PostgreSQL each connection counts as one. Elsewhere a connection
// counts once it has carried the password. No lock may be lost. In the second half of the minute, the process may grow
// by one goroutine and 100 kB of live heap for each Client.
// On Redlock, 40 new Clients each call TryLock once after the switch-off, and none of these calls may fail.
package main
