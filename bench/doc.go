// Package bench compares lock backends on real servers. It also judges the claims of a textbook
// chapter about locks on Redis, ZooKeeper and etcd.
//
// [Run] starts the servers, runs the [Workloads] and returns a [Report]. With [Config.Servers], it
// uses running servers instead. The Report can be written for a terminal, as a web page, as Markdown
// and as JSON. The command "distlock bench" calls Run. "go test -bench" runs the closed loops, and
// prints results for benchstat.
//
// During each closed loop, the benchmark checks that no client acquires a lock while another holds
// it, and that tokens grow from holder to holder. A violation invalidates the results of that cell.
// Only the grants for which several clients competed count as evidence. A workload ends when a call
// fails or does not return in time. The cell then shows the failure and no results.
//
// # Server and library
//
// distlock lets concurrent calls share requests, so its figures would mislead about the servers. The
// main loads therefore also run with a plain recipe, which decides the verdicts on speed, latency, fairness
// and complexity: SET NX PX with a script that compares and deletes, on one or five Redis, where waiters try
// again every 10 ms; zk.Lock; and etcd's concurrency.Mutex. The rows about faults use distlock, since two of
// the recipes have no renewal and no loss signal.
//
// The textbook names neither its machines nor its network. So its rates for Redis and ZooKeeper are judged
// by their ratio, for a fleet, one busy client and a single caller. If these disagree, the verdict is "depends on
// the load". Its 1 to 3 ms for Redis are one round trip, so latencies are judged at a round trip of
// 2 ms, interpolated between the two measured ones.
//
// # Method
//
// Clients are opened as by distlock.Open. Requests are counted in the client, including renewals and pings.
//
// To warm up, short trials with 64 callers repeat until one in the first third has reached 90 % of the mean of
// the last third, or 95 % on ZooKeeper, whose JVM gains speed slowly. Then each load runs three times, on new
// connections, and the backends take turns. A rate is that of all rounds together. A ZooKeeper client uses
// another member in each round, so its spread includes the difference between leader and follower.
//
// Throughput comes from closed loops: each caller locks, unlocks and starts over. Percentiles have three
// significant digits. If a round ends during a wait, the time waited so far counts.
//
// On ZooKeeper, each new name of the fleet creates a directory. The warm-up reuses its names, so the fleet's first
// round may be slower. zk.Lock needs eight requests for a new name instead of three, and leaves its directories
// behind. The servers remove those of distlock once a minute, which may slow down the load that is running then.
//
// Latency comes from open loops: six clients make 300 calls a second, or a quarter of the backend's throughput
// if that is less. A call is timed from its intended start, so a stall counts for each call that it holds up.
// Waking the idle client and servers is part of the time. A default run has 450 calls, so raise the duration
// before you cite a p99.
//
// For distance, proxies delay all data by half the added round trip, and add some time of their own: between
// client and server, and between the members of a second cluster. The rate is 100 calls a second. The second
// ZooKeeper uses only the JVM's quick compiler, and warms up for twice the duration.
//
// On Linux, the report says what bounds a figure:
//
//   - client or server CPU, if the cores are 75 % busy and this side uses more, or one Redis uses 75 % of a core
//   - other processes, if the cores are as busy, but client and servers use less than half of them
//   - the disk, if a process waits for it in a third of the idle time
//   - otherwise round trips
//
// Holders are killed or cut off at moments that are spread over the renewal interval, at most ten at a time,
// while a rival waits for each lock. For recovery, a server is killed or paused while clients hold, wait for and
// release locks. The benchmark's ZooKeeper replaces a paused leader five times as fast as one with the usual
// settings.
//
// The failover promotes a Redis replica whose replication was held back. The restart empties a Redlock node while
// the holders have only a bare majority. These are the worst cases: they show how long a double hold lasts, and not
// how often one happens. The time that the fault itself takes shortens the double hold. If that is more than
// half the TTL, there is no result. Each fault also hits clients with a quarantine of one TTL, for which two
// holders are a violation.
//
// A server that fails by itself costs its backend each figure that lacks a round. The other backends go on.
//
// # Running servers
//
// With [Config.Servers], each host must answer and grant a lock. Otherwise the run ends within 5 s without a
// report, and may leave a version key. The workloads crash, partition and distance affect only the run's own
// clients, and distance comes on top of the real round trip. Verdicts on speed are "not comparable".
//
// The run's prefix adds 15 bytes to the URL's, which may have 64 on Redis. If the cleanup fails, the report says
// so. Without +scan, a few keys stay until they expire.
//
// The URL's ttl does not apply. A quarantine shortens the TTLs to its length, and the run first waits for all of
// it. The plain recipes use neither a quarantine nor replica_ack. etcd 3.5 does not tell its quota, so 2 GiB is
// assumed. An etcd with a password takes longer, since each login costs a bcrypt hash, and if it is short of CPU,
// the workload hot can exceed its limit of 10 s for a call.
//
// # Other backends
//
// A URL in [Config.Servers] may have any scheme of distlock.Register. Import its driver and call [Run];
// [HoldCommand] says when a program needs more. The benchmark does not know the server's protocol. So the column has
// no plain recipe, no version and no request counts, and the textbook has no claim about it. Lines of code are
// counted only for distlock's own backends. The rest depends on the driver:
//
//   - TTLs are moved into the limits of its Capabilities.
//   - Without Fencing, only exclusion is checked.
//   - Without FIFO, there is no price of fairness. A client may starve, which shows in the row fairness. The
//     load fails if a wait reaches 10 s.
//   - If it does not connect through driver.Config.Dial, partition and distance are skipped. So is crash, if
//     its locks also do not exclude other processes.
//
// The run removes no locks. Those that a failed workload leaves behind expire.
package bench
