// Command load checks that a Client keeps working under the load of a service. It starts the servers of each
// backend, prints a Markdown table of results beside their goals, and fails if a goal is missed. A full run
// takes about 15 minutes, and needs an idle machine.
//
//	go run -C bench/peers ./load -backends redis,etcd -rows try,outage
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
// try: 5,000 calls of TryDo a second, for 5 s, on a name that another Client holds. Their median time is
// compared with that of a lone caller.
//
// outage, long-outage: for 2 s or 60 s, the proxies hold back all data, and connecting hangs. The round trip
// is 20 ms. Two Clients each make 200 calls a second on new names. One is cut off after 2 s, the other before
// its first call. Recovery is the share of successes among the calls that begin 3 to 7 s after the outage.
// Connections and attempts are counted for the server that gets most. In the long outage, two more Clients call
// TryDo on a busy lock and a busy semaphore. From 10 s into the outage, all these calls must return an error.
//
// hot: all calls want the same name, or the same five. First 16 callers find the peak rate in a closed loop,
// without timeouts. Then calls arrive at twice that rate for 15 s. The result is the rate of successes in the last
// 12 s, as a share of the peak.
//
// overload: like hot, but with new names, so the servers are the limit. A small machine cannot overload Redis.
// So the proxies pass only as many bytes of requests in a second as a lone caller sends for 300 locks. The
// peak is the better rate of 16 and 160 callers. Larger batches can still raise the result above 100 %. Above
// 180 % the run fails, since there was hardly an overload. On etcd, the Client uses only one member.
//
// flood: ten times the peak rate of those servers for 15 s, while the Client holds 100 locks with a TTL of 10 s.
// Then the rate falls to half the peak, and recovery is measured as after an outage. A lock counts as lost if
// the Client or, at Unlock, the server says so.
//
// scale: one DoAll with n names, n waiters for one name, and n readers that hold one name together. The results
// are the CPU time and the allocated heap bytes for 10n, divided by those for n. There are no proxies, since
// they would count too. n is 1,000 on Redis and Redlock, and 200 on the backends that wait for a disk.
//
// Redlock has no readers or semaphores, so those cells have a dash.
package main
