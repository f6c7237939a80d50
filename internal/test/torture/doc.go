// Package torture looks for faults that nobody has thought of. Worker processes use locks while a
// seeded schedule disturbs them, their network and their servers. They record all that they see, and
// the checks compare that history with docs/reference/guarantees.md.
//
//	make torture DURATION=10m SEED=7                # 10 minutes for each backend, one after the other
//	make torture DURATION=1m RUN='^sentinel-acl$'   # one deployment, with a new seed
//	make torture ARGS='-parallel 2'                 # two backends at a time; each needs two cores
//	make torture ARGS=-race
//
// It needs Debian and an idle machine. A backend's time is divided among its deployments, and each gets at
// least one round. Rare bugs need more: the mutant redis/empty-reply-renews showed only after three minutes.
// The TTL is 3 s, or 4 s on ZooKeeper, so that many leases end. It is 8 s on sentinel-quarantine and
// etcd-full, so that held locks outlast a failover.
//
// Redis, Redlock, Sentinel and Cluster have default URLs, so a round can end with a pause of up to 50 s. The rows whose
// names end in "quarantine", and sentinel-returning, have a short quarantine or none, and redis-durable has none.
// On the rows that end in "evicting", a full server evicts all locks and marks, which voids no promise.
//
// The package knows no server. Package deployments supplies each [Target], with the faults of its
// servers. Only the history and its checks work on other systems than Linux.
//
// # Workers
//
// Four processes have one Client each, two of them with hand-off. Each calls Lock and TryLock on three hot
// names and 96 others, and cancels a third of the calls at a random moment. It also keeps up to 16 locks for
// many TTLs, waits as long for those of others, stands for election with Lead, runs jobs with Once, shares a
// read-write lock and a semaphore, and calls DoAll. Each exclusive holder reads a fenced register, works, and
// writes it, even up to a TTL after a loss.
//
// Each round also has a job of Repeat with a period of 3 s, whose replicas stop and start at random. Some of its
// runs fail, and some take several periods.
//
// Except on ZooKeeper, the workers also compete for eight names whose locks they detach. Another worker then calls
// Extend a few times, also around the lock's end and after it. It releases the lock with ForceUnlock, or lets it run
// out. No lease or extension is longer than the TTL, so a quarantine must protect these locks like all others.
//
// # Rounds
//
//  1. For six TTLs, overlapping faults hit the workers, their links and the servers. Half of them are shorter
//     than the TTL, and half up to three times as long.
//  2. All faults end. Each worker, each hot or shared name, DoAll, Once and Extend must make progress.
//  3. Unless Repeat has done a period by then, the other calls pause until it has. It needs a period of twenty round
//     trips, which saturated servers do not give it.
//  4. The workers cancel their calls. All calls must return, and no lock may be left.
//
// Steps 2 to 4 may each take two TTLs and 15 s. The quarantine comes on top, or a TTL on etcd, or a tick on
// ZooKeeper. After the last round the Clients close. Then they must have no goroutines, and the servers no keys
// or ephemeral nodes, except marks, tombstones that expire, expired rows, and permanent records.
//
// Workers are frozen, killed, or closed under their callers. Links are cut in one or both directions, delayed or
// refused, or lose their replies. Servers are frozen, killed, cut off or far apart. They also fail over, move
// slots, fill up, lose scripts or data, compact, change credentials, and have their counters aged. Clocks are
// left to the demo.
//
// PostgreSQL also shuts down and terminates connections, and PgBouncer is frozen or killed. A synchronous standby
// replaces a primary that is killed, frozen, or still running, or whose commits were canceled while they waited for the
// standby. The former primary then becomes the standby. Those deployments have no quarantine. On postgres-lagging, an
// asynchronous standby is cut off, and then replaces a killed primary.
//
// On sentinel-returning, the workers know only HAProxy. A primary is killed, and boots after the failover with its old
// data or none. It then gets half of the new connections until it is demoted. That voids no promise, so a lock that
// it revokes, or a mark that it hides, fails the test.
//
// Except on PostgreSQL and behind HAProxy, each deployment with several servers is also split into two zones. One to
// three workers stay with a primary and perhaps a Sentinel, with a leader or follower, or with a minority of Redlock's
// nodes. The other workers reach only the other servers. No replica stays with its primary, and Redlock's nodes have no
// replicas, since exclusion is not promised then. On sentinel-quarantine, the old primary accepts writes throughout, and
// the split outlasts the pause of the new one.
//
// # Checks
//
// All processes read one monotonic clock. A holder counts from the return of its call until its work ends, or
// until its last ValidUntil if that is earlier. The checks look for two holders, more holders than a limit,
// tokens that fall or repeat, a job that starts after its mark or is skipped without one, a lock that the server
// drops early, a call that gives up although it may wait, a register that is not linearizable, and sharers that
// never overlap although they had time to. The order of waiters is left to the conformance suite.
//
// No period of Repeat may run after its mark, or be marked without a successful run. Between two marks, each period
// must have a successful run, or be reported as skipped.
//
// A detached lock counts from its grant to the latest end that ValidUntil or a successful Extend has promised, or to
// the call of ForceUnlock. So an Extend that succeeds with the token of an earlier holder shows as two holders.
//
// The context of a lock must also end at its deadline, without a call that makes the lock read the clock. Only
// the time in which the worker runs counts, so neither a freeze nor a busy machine makes a context late. No
// context may be 200 ms late, and most must end within a hundredth of the TTL.
//
// A fault can void some [Promises], but only for the names on the shard that it hits, and only for the locks
// that are requested or held while it lasts. A conflict with such a lock must begin within a TTL after the
// fault's end. The report counts such findings as explained:
//
//   - exclusion and tokens, if a former Redis primary can answer for longer than the pause minus the TTL
//   - exclusion, if a primary is killed with quarantine=0; tokens then only for a late reply or a hand-off
//   - marks, early drops and the finality of ForceUnlock, if a Redis loses data, or a former PostgreSQL primary
//     still answers
//   - the periods of Repeat, if marks or exclusion are void; a fault on any shard explains a period without a report
//   - retries, if credentials are changed
//
// A failover that an overloaded machine has caused is no such fault, so it can fail the test.
//
// # When it fails
//
// A deployment stops after the round in which it has failed. torture-results/NAME-seed-N then has
//
//   - timeline.txt, with a command that repeats the run, and the rounds, faults and losses in seconds. FOUND marks
//     an unexplained finding, and w4.1.27 is the 27th grant of the first process of worker 4;
//   - history.jsonl, with the entries of history.go, in nanoseconds. A later line with the same ID replaces an
//     earlier one, unless only the earlier one has a Keeper;
//   - each worker's log, and a picture of each register that is not linearizable.
//
// The seed and the deployment's name fix the faults, but not the timing of processes. So a failure may take
// several runs to come back. Once you know the cause, write a test for it.
package torture
