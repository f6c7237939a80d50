// Command distlock runs commands under a lock, and shows and removes locks for operators. On real
// servers, it also compares lock backends and shows how locks fail.
//
// "distlock help" lists the commands, and "distlock help <command>" explains one. docs/cli.md introduces
// distlock run. The rest of this text has its details.
//
// # How a job ends
//
// On Linux, a job consists of the command and all its descendants, whatever their process group or
// session. The lock is renewed until the last of them has ended.
//
//   - If the lock cannot be renewed, distlock is stopped for too long, or -max-time is over, they get
//     SIGTERM, and SIGKILL after the grace period.
//   - If distlock gets SIGHUP, SIGINT, SIGQUIT, SIGABRT or SIGTERM, so does the command's process group.
//     The command decides whether to end.
//   - If the command ends after such a signal, or is killed by any signal, the groups that have had no
//     signal get SIGTERM, and all get SIGKILL after the grace period.
//   - If distlock or its supervisor dies, they get SIGKILL at once. In the second case, distlock exits
//     with 137.
//   - If the command exits by itself, its descendants run on without the lock, so that it can start a
//     service.
//
// If the command has succeeded, but its mark or its release is refused, distlock says so and exits with
// 0. If the server is down then, distlock keeps trying to release the lock for up to 10 s. With -once and
// no -wait, a run gives up with 125 if the server is down for two TTLs and a few seconds.
//
// ps shows helpers beside the command: run-supervisor, and two small shells. Package supervise says what
// they do.
//
// # Nested and shared runs
//
// A run inside another with the same name cannot get the lock, and says so. It is skipped, or waits if it
// has -wait. With -once alone, it fails with 124. If both share the lock in the same way, it counts as one
// more holder. A run learns of those further out from DISTLOCK_OUTER, whose format may change.
//
// -limit 1 is the exclusive lock. -shared cannot be combined with -limit. Neither works with -once, or on Redlock
// or PostgreSQL. If other runs have another limit, distlock exits with 2 at once, also with -wait or -skip-code.
//
// # Terminals and signals
//
// On Linux, the command stays in its caller's process group, with the caller's terminal and open files.
// Exit codes, pipes, arguments, variables, limits, typed input, Ctrl-C, Ctrl-Z and nohup work as without a
// wrapper. Unlike flock(1) without -F, distlock does not die of a signal: the command gets it once, and
// the caller gets the command's exit code. The tests compare these cases with flock -F. The differences:
//
//   - While distlock is stopped, it does not renew the lock. After Ctrl-Z, fg within a tenth of the TTL
//     is safe. Later, the job may have been ended as after a loss.
//   - A command that starts a process group of its own cannot read from the terminal, and misses
//     Ctrl-Z. timeout does that, unless it has --foreground.
//   - If SIGINT has ended the command, distlock ends by SIGINT. For other signals it exits with 128+n,
//     which a shell shows in the same way.
//   - A signal to distlock alone is passed on after 0.1 s, and repeats within that time count once.
//     Passed on are the five terminating signals, SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGWINCH, SIGPWR
//     and the real-time signals from 35 on. A signal to the group arrives twice if /bin/sh is missing, and
//     can do so at the very start of the command or on a badly overloaded machine.
//   - If the caller ignores a signal, the command inherits that only for SIGHUP, SIGINT and the signals
//     that stop a job. Go's runtime resets the others. It also opens /dev/null for a closed stdin, stdout
//     or stderr.
//
// # Other systems
//
// On macOS, the BSDs, and Linux without its own /proc, the command gets a process group of its own, and
// that group is the job. Steps that leave it, as timeout and setsid do, are not covered. Ctrl-Z is ignored.
// If stdin is the terminal, the command takes it over, so Ctrl-C does not end the calling script, and a
// pager cannot read its keys. With -once, or if stdin is a pipe, the command cannot read from the terminal.
//
// On Windows, the command itself is killed at once after a loss or -max-time. Its children are not covered,
// and neither is the death of distlock.
//
// The tests run on Linux, with and without /proc. For the other systems, the command is only compiled.
//
// # What check looks for
//
// It warns or fails
//
//   - on every backend, if a call fails, the server is too old, a lock with its release takes over a tenth
//     of the TTL, or a server does not answer, refuses the user or belongs to another cluster;
//   - on Redis and Redlock, if there is a memory limit and eviction, or 90 % of the limit is in use; if not
//     every write is synced and there is no quarantine; if the quarantine is too short for a promotion, or
//     there are fewer replicas than replica_ack; if clocks differ by over 1 s; if a replica accepts writes, or
//     a Redlock node has one at all; if the server is Garnet, or older than 6.2.7 with min-replicas-to-write;
//   - with Sentinel or Cluster, if a failover would outlast a lock, also through repl-diskless-sync-delay, or
//     leave fewer replicas than min-replicas-to-write; if none can happen, for lack of three primaries, a
//     quorum, or a replica that may be promoted;
//   - with Sentinel, if both min-replicas-to-write and replica_ack are off, or if a failover would leave a
//     replica with the old primary, because of parallel-syncs or since a Sentinel does not reach it;
//   - on etcd, below 3.5.23 or 3.6.5, with an alarm, above 80 % of the quota, or after 100,000 revisions
//     without a compaction;
//   - on ZooKeeper, if the granted timeout is below the TTL or two ticks, differs between servers, or is too
//     short for a frozen leader;
//   - on PostgreSQL, if fsync or autovacuum is off, or a table is unlogged; if all standbys are asynchronous, or
//     too few synchronous ones are connected; if a snapshot is a million transactions old (from 10,000 on, that is
//     a note); if fewer than 4 connections, or a tenth of the limit, are free; if the server is another product.
//
// A Redis user without CONFIG GET does not learn appendfsync, cluster-node-timeout, min-replicas-max-lag and
// repl-diskless-sync-delay, and takes min-replicas-to-write for 1 if it is on. A Sentinel user needs
// +sentinel|ckquorum to learn of the quorum, and +sentinel|master of parallel-syncs. Refused attempts add to
// ACL LOG. The time of a failover is an estimate, and cluster-replica-no-failover is not read.
//
// etcd tells only whether it has ever compacted, and 3.5 does not
// tell its quota. Members that the URL lacks are named, but not asked. ZooKeeper tells syncLimit,
// maxClientCnxns and its ensemble only if 4lw.commands.whitelist has conf.
//
// PostgreSQL shows the state of a standby only to members of pg_monitor. No role sees a standby that is not
// connected, replication below the server, as in a cloud's storage, or which standby a failover would promote.
// Logical subscribers do not count as standbys. Behind PgBouncer, the connections are those of the server, and
// PgBouncer's own limits are not read. A product that gives PostgreSQL's version as its own passes for it.
// While commits wait for a missing standby, check tries no lock. Otherwise it creates the tables if they are
// missing, and says so. They stay, also with -conformance, since a Client may have begun to use them.
//
// On Redis and etcd, check leaves what any first Client does: the wire version, on Redis one token counter,
// and the records of a quarantine. With -conformance it leaves none of these, and on ZooKeeper nothing. After a
// refused login, or 4 s without an answer, it reports only that.
package main
