package claims

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// impliedRows judge the claims that the textbook makes outside its table, and add what a reader
// needs to choose a lock.
var impliedRows = []dimension{
	{
		name: "double hold",
		how:  "longest time for which a lock has two holders after a server fails (lower is better)",
		details: "It ends when the first holder gets the loss signal, or with the plain recipe when its TTL is over. Redis fails over to a replica that lags. " +
			"On Redlock, holders reach only three nodes, and one of those restarts empty. On ZooKeeper and etcd, the leader is killed. " +
			"The time that the failover or restart takes comes off the result, so a quicker one leaves almost a TTL. " +
			"With distlock's quarantine, a server that may have lost locks grants none until their holders have stopped. How often such failures happen is not measured.",
		claims:  map[string]string{"redis": "lasts milliseconds"},
		instead: map[string]string{"redis": "two holders on Redis last longer than milliseconds"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			if results.OnRedis(r.Backend) {
				return ofFailover(r, r.Unprotected(), func(f results.Failover) results.Cell { return doubleHold(r, f) })
			}
			return ofRecovery(r, r.Killed, func(rec results.Recovery) results.Cell {
				if rec.Lost > 0 {
					return results.Cell{Figure: fmt.Sprintf("unknown: %d of %d locks were lost", rec.Lost, results.RecoveryClients)}
				}
				return results.Cell{Figure: fmt.Sprintf("none: all %d locks were kept", results.RecoveryClients)}
			})
		},
	},
	{
		name: "pause",
		how:  "time without a new lock after the same failures (lower is better)",
		details: "A new client connects, and asks for a free name. On Redis and Redlock, the time counts from the end of the promotion or restart. " +
			"On ZooKeeper and etcd, it counts from the kill, and so includes the election. " +
			"Redlock's restarted node is in quarantine, but the other four are a majority.",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			if !results.OnRedis(r.Backend) {
				return ofRecovery(r, r.Killed, func(results.Recovery) results.Cell { return results.Cell{Figure: pause(r)} })
			}
			return ofFailover(r, r.ByDefault(), func(results.Failover) results.Cell {
				return results.Cell{Figure: both(pauseOf(r.Plain.Forgotten), cmp.Or(pause(r), "no result"))}
			})
		},
	},
	{
		name: "performance with fsync",
		how:  "distlock's locks/s in the fleet if the servers sync each write to disk before they reply; on Redis, that is appendfsync always",
		cell: func(r *results.Result, all *comparison) results.Cell {
			switch {
			case r.Durability == results.OnDisk:
				return results.Cell{Figure: "as in the row performance"}
			case r.Given() || r.Backend == "memory":
				return results.Cell{Verdict: results.NotComparable, Reason: "the run cannot change the settings of these servers"}
			}
			return ofLoad(r, r.FleetFsync, func(l results.Load) results.Cell { return results.Cell{Figure: all.throughput(r)(l)} })
		},
	},
	{
		name: "one busy client",
		how: fmt.Sprintf("the highest locks/s of 1, %d, %d and %d goroutines that share one client and reuse one name each",
			results.FewContenders, results.ManyContenders, results.MostContenders),
		details: "distlock batches the requests of one client. In the fleet, it can batch only those of two callers.",
		cell: func(r *results.Result, all *comparison) results.Cell {
			return ofBoth(r, results.Peak(r.Plain.ByCallers()), results.Peak(r.ByCallers()), all.throughput(r), nil)
		},
	},
	{
		name:   "speed ranking",
		how:    "rank among Redis, etcd and ZooKeeper, by the locks/s of the plain recipes in the fleet / in one busy client / with a single caller",
		claims: map[string]string{"redis": "first", "etcd": "second", "zookeeper": "third"},
		cell: func(r *results.Result, all *comparison) results.Cell {
			if !slices.Contains(claimed, r.Backend) {
				return results.Cell{Verdict: results.NotComparable, Reason: "the textbook ranks only Redis, etcd and ZooKeeper"}
			}
			return all.rank(r)
		},
	},
	{
		name:    "server cost",
		how:     "CPU time and disk writes of all servers together for one lock of distlock (lower is better)",
		details: "A lock costs less under a heavier load, since requests then share wake-ups and writes.",
		cell:    serverCost,
	},
	{
		name:    "cost",
		how:     "cores in use in the row performance",
		details: "Disk is the part of the idle time in which a process waited for the disk.",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			plain, library := headline(r)
			return ofBoth(r, plain, library, func(l results.Load) string {
				c := l.Cores
				switch {
				case c.Client == 0:
					return "unknown on this system"
				case c.Servers == 0:
					return fmt.Sprintf("client %.2f, servers unknown, idle %.2f", c.Client, c.Idle)
				}
				return format.WithDetails(fmt.Sprintf("client %.2f, servers %.2f", c.Client, c.Servers),
					fmt.Sprintf("idle %.2f (disk %.2f); %s of server CPU and %.1f requests per lock", c.Idle, c.Disk, ServerCPU(l), l.RequestsPerCycle))
			}, nil)
		},
	},
	{
		name: "callers",
		how:  fmt.Sprintf("locks/s of 1 / %d / %d / %d goroutines of one client, with one name each", results.FewContenders, results.ManyContenders, results.MostContenders),
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofLoad(r, r.Most, func(results.Load) results.Cell {
				return results.Cell{Figure: both(sweep(r.Plain.ByCallers()), sweep(r.ByCallers()))}
			})
		},
	},
	{
		name:   "write limit",
		how:    fmt.Sprintf("most writes per second that the plain recipe reached, two for each lock, and the fewest callers that reached 80 %% of it; reads per second of %d callers", results.ManyContenders),
		claims: map[string]string{"zookeeper": "writes are the bottleneck"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofPlain(r, r.Reads, func(l results.Load) results.Cell { return writeLimit(r, l) })
		},
	},
	{
		name:     "latency percentiles",
		how:      "time to acquire a free lock in an open loop on loopback, counted from the intended start of the call",
		howGiven: "time to acquire a free lock in an open loop, counted from the intended start of the call",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return outcome(r, r.Latency.Direct, nil, func(l results.Latency) results.Cell {
				return results.Cell{Figure: format.WithDetails(both(percentiles(r.Plain.Latency.Direct), percentiles(r.Latency.Direct)),
					fmt.Sprintf("%s calls at %s/s", format.Thousands(int(l.Acquire.Count)), format.Count(l.Rate)), "calls began "+format.Duration(l.Late)+" late")}
			})
		},
	},
	{
		name:    "contended lock",
		how:     competition,
		details: "A waiter of etcd's plain recipe watches from a past revision, which the server serves only every 100 ms.",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofBoth(r, r.Plain.Contended(), r.Contended(), contended, nil)
		},
	},
	{
		name: "contended lock, no work",
		how:  "as above, but each holder releases the lock at once; a plain recipe without a queue then mostly takes it again itself",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofBoth(r, r.Plain.Hot, r.Hot, contended, nil)
		},
	},
	{
		name: "contended lock, one client",
		how:  fmt.Sprintf("%d goroutines of one client compete for one lock, and release it at once; the client queues them and lets one at a time ask the server", results.HotContenders),
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofLoad(r, r.Local, func(l results.Load) results.Cell { return results.Cell{Figure: contended(l)} })
		},
	},
	{
		name: "hand-off",
		how:  competition + "; time from the call of Unlock until the next holder's Lock returns",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofLoad(r, r.Contended(), func(l results.Load) results.Cell {
				return results.Cell{Figure: fmt.Sprintf("p50 %s, p99 %s", format.Duration(l.Handoff.P50), format.Duration(l.Handoff.P99))}
			})
		},
	},
	{
		name:    "price of fairness",
		how:     fmt.Sprintf("distlock with its queue, against distlock with waiters that call TryLock every %v", results.PollInterval),
		details: competition + ". The figure is the median of the rounds. The less work, the higher the price.",
		claims:  map[string]string{"redis": "30–50 % less throughput"},
		instead: map[string]string{"redis": "a queue on Redis does not cost 30 to 50 % of the rate if holders do some work"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofQueue(r, r.Contended(), r.WorkPolling.Or(r.Polling), priceOfFairness)
		},
	},
	{
		name:   "price of fairness, no work",
		how:    "as above, but each holder releases the lock at once",
		claims: map[string]string{"redis": "30–50 % less throughput"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofQueue(r, r.Hot, r.Polling, func(queue, polls results.Load) results.Cell {
				c := results.Cell{Figure: priceOfFairness(queue, polls).Figure}
				if r.Backend == "redis" {
					c.Verdict, c.Reason = results.NotComparable, "without work, the price can come close to the claim, but it varies too much between runs for a verdict"
				}
				return c
			})
		},
	},
	{
		name:    "wake-up cost",
		how:     competition + "; distlock's requests per lock, including renewals and heartbeats",
		claims:  map[string]string{"redis": "pub/sub costs more than a watch", "zookeeper": "a watch costs less than Redis' pub/sub"},
		instead: map[string]string{"zookeeper": "waiting on ZooKeeper is not cheaper than on Redis", "redis": "waiting on ZooKeeper is not cheaper than on Redis"},
		cell: func(r *results.Result, all *comparison) results.Cell {
			return ofLoad(r, r.Contended(), func(l results.Load) results.Cell { return all.wakeUpCost(r, l) })
		},
	},
	{
		name:    "partition",
		how:     "shortest warning time (higher is safer)",
		details: "The holder is cut off from all servers. The warning time runs from its loss signal until a rival gets the lock. Other cuts may leave less, down to about the safety margin.",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			if r.Backend == "memory" {
				return noServer
			}
			return outcome(r, r.Partition, func(p results.Partition) []string { return p.Violations }, func(p results.Partition) results.Cell {
				overlaps := p.Overlaps()
				median := fmt.Sprintf("median of %d cuts: %s", len(overlaps), warning(results.Median(overlaps)))
				return results.Cell{Figure: format.WithDetails(warning(results.Longest(overlaps)), median)}
			})
		},
	},
	{
		name: "server killed",
		how:  fmt.Sprintf("time from the kill until the slowest of %d clients has succeeded", results.RecoveryClients),
		details: "The leader is killed, or any server if there is no leader. Clients renew a lock, release one, get one that another client has released (hand-off), " +
			"or connect and get a free one (new lock). Failed calls are repeated.",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			c := ofRecovery(r, r.Killed, recoveryTimes)
			if c.Figure != "" && r.Servers == 1 {
				c.Verdict, c.Reason = results.NotComparable, "there is no second server to take over; the server was restarted at once, but without its locks, since it keeps nothing on disk. So the hand-off and the new lock include any quarantine. Without a restart, holders would have been notified when their leases expired"
			}
			return c
		},
	},
	{
		name: "server paused",
		how: "as above, but the server is paused: its connections stay open, but it does not reply, as if its machine had lost power or its network. " +
			"ZooKeeper waits 10 s for a silent leader, and loses the locks whose TTL is no longer; distlock's default TTL there is 40 s",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			if r.Servers == 1 && !r.Given() {
				return results.Cell{Figure: "no other server", Verdict: results.NotComparable, Reason: results.ErrOnlyServer.Error()}
			}
			return ofRecovery(r, r.Silent, recoveryTimes)
		},
	},
	{
		name: "loss of the majority",
		how:  "a client calls Lock after the majority of the servers was killed; the time is how long it waited",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofLoss(r, func(l results.Loss) results.Cell {
				if l.Granted {
					return results.Cell{Figure: fmt.Sprintf("%d of %d killed: lock granted", l.Majority, l.Servers)}
				}
				return results.Cell{Figure: fmt.Sprintf("%d of %d killed: no lock in %s", l.Majority, l.Servers, format.Duration(l.Waited))}
			})
		},
	},
	{
		name: "fencing token",
		how:  "source of the token's number, and the grants for which clients competed; at each, the token had to grow",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			grants := r.ContendedGrants()
			if vs := r.Violations(); len(vs) > 0 {
				return results.Cell{Figure: "see violations", Verdict: results.Violated, Reason: vs[0]}
			}
			if grants == 0 {
				return results.Cell{Verdict: results.NotMeasured, Reason: cmp.Or(r.Failure, r.Missing, "no clients competed for a lock in this run")}
			}
			if r.Lacks.Fencing {
				return results.Cell{Figure: "none: the driver has no fencing"}
			}
			return results.Cell{Figure: fmt.Sprintf("%s; growing over %s grants", cmp.Or(numbers[r.Backend], "from the driver"), format.Count(float64(grants)))}
		},
	},
	{
		name:   "operations",
		how:    "servers in this run, and their version",
		claims: map[string]string{"redis": "usually already deployed", "zookeeper": "must be deployed for locks"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			if r.Servers == 0 && !results.Registered(r.Backend) {
				return results.Cell{Figure: "none", Verdict: results.NotComparable, Reason: "it needs no server"}
			}
			figure := format.OrUnknown(r.Version)
			if !r.Given() { // a URL need not name all servers
				figure = fmt.Sprintf("%d × %s", r.Servers, figure)
			}
			return results.Cell{Figure: figure, Verdict: results.NotComparable, Reason: "which servers are already deployed differs between organizations"}
		},
	},
}

var numbers = map[string]string{
	"memory": "counter", "redis": "hybrid clock (10 µs)", "redlock": "hybrid clock, agreed by a majority",
	"zookeeper": "czxid", "etcd": "create revision",
}

func sweep(loads []results.Outcome[results.Load]) string {
	if !slices.ContainsFunc(loads, results.Valid) {
		return ""
	}
	var rates []string
	for _, l := range loads {
		rate := "–"
		if results.Valid(l) {
			rate = format.Rate(l.Value)
		}
		rates = append(rates, rate)
	}
	return strings.Join(rates, " / ")
}

// writeLimit calls writes the bottleneck if reads are faster.
func writeLimit(r *results.Result, reads results.Load) results.Cell {
	loads := r.Plain.ByCallers()
	return ofLoad(r, results.Peak(loads), func(best results.Load) results.Cell {
		knee := slices.IndexFunc(loads, func(l results.Outcome[results.Load]) bool { return results.Valid(l) && l.Value.QPS() >= 0.8*best.QPS() })
		ratio := reads.CyclesPerSecond / best.QPS()
		return results.Cell{
			Figure: fmt.Sprintf("%s writes/s%s, from %d callers on; %s reads/s%s", format.Count(best.QPS()), format.Spread(best.Rates),
				loads[knee].Value.Contenders, format.Count(reads.CyclesPerSecond), format.Spread(reads.Rates)),
			Verdict: verdictOn(ratio > 1, near(ratio, 1)),
			Reason:  fmt.Sprintf("the servers answer %.1f times as many reads as writes", ratio),
		}
	})
}

func percentiles(o results.Outcome[results.Latency]) string {
	if !o.Ran {
		return ""
	}
	q := o.Value.Acquire
	return fmt.Sprintf("p50 %s%s, p90 %s, p99 %s", format.Duration(q.P50), format.Spread(o.Value.Medians), format.Duration(q.P90), format.Duration(q.P99))
}

func contended(l results.Load) string {
	return format.WithDetails(format.LocksPerSecond(l), fmt.Sprintf("wait p50 %s, p99 %s", format.Duration(l.Acquire.P50), format.Duration(l.Acquire.P99)))
}

// ofQueue is ofLoad for a load with distlock's queue and the same load with waiters that poll.
func ofQueue(r *results.Result, queue, polling results.Outcome[results.Load], cell func(queue, polls results.Load) results.Cell) results.Cell {
	if !r.Queues() {
		return results.Cell{Verdict: results.NotComparable, Reason: "the backend promises no order of waiters"}
	}
	return ofLoad(r, queue, func(queue results.Load) results.Cell {
		return ofLoad(r, polling, func(polls results.Load) results.Cell { return cell(queue, polls) })
	})
}

func priceOfFairness(queue, polls results.Load) results.Cell {
	// The two loads run one after the other in each round, so these prices vary less than the rates.
	var rounds []float64
	for i := range min(len(queue.Rates), len(polls.Rates)) {
		rounds = append(rounds, 100*(1-queue.Rates[i]/polls.Rates[i]))
	}
	less := results.Median(rounds)
	c := results.Cell{Figure: fmt.Sprintf("%.0f %% less throughput", less)}
	if less < 0 {
		c.Figure = fmt.Sprintf("none: %.0f %% more throughput", -less)
	}
	if len(rounds) > 1 {
		c.Figure = format.WithDetails(c.Figure, fmt.Sprintf("spread ±%.0f percentage points", (slices.Max(rounds)-slices.Min(rounds))/2))
	}
	c.Figure = format.WithDetails(c.Figure, fmt.Sprintf("wait p99 %s instead of %s", format.Duration(queue.Acquire.P99), format.Duration(polls.Acquire.P99)))
	const noise = 5 // percentage points
	c.Verdict, c.Reason = verdictOn(less >= 30 && less <= 50, math.Abs(less-30) < noise || math.Abs(less-50) < noise), "the queue costs what is claimed"
	switch {
	case less > 50:
		c.Reason = "the queue costs more than claimed"
	case less < 30:
		c.Reason = "the queue costs less than claimed: a release passes the lock on, so a turn needs no further request"
	}
	return c
}

// wakeUpCost judges the claim that a waiter costs less on ZooKeeper than on Redis. l is a load of r.
func (c *comparison) wakeUpCost(r *results.Result, l results.Load) results.Cell {
	if l.RequestsPerCycle == 0 {
		return results.Cell{Verdict: results.NotMeasured, Reason: "requests were not counted"}
	}
	requests := map[string]float64{}
	for backend, res := range c.results {
		if results.Valid(res.Contended()) {
			requests[backend] = res.Contended().Value.RequestsPerCycle
		}
	}
	requests[r.Backend] = l.RequestsPerCycle // r may not be the first of its backend
	cell := results.Cell{Figure: fmt.Sprintf("%.1f requests", l.RequestsPerCycle), Verdict: results.NotMeasured, Reason: "needs Redis and ZooKeeper in the same run"}
	if redis, zk := requests["redis"], requests["zookeeper"]; redis > 0 && zk > 0 {
		cell.Verdict = verdictOn(zk < redis, near(redis, zk))
		cell.Reason = fmt.Sprintf("requests per lock: Redis with pub/sub %.1f, ZooKeeper %.1f. The textbook says the same of polling, whose cost grows with the wait: one request for each %v", redis, zk, results.PollInterval)
	}
	return cell
}

// doubleHold judges f, which is without a quarantine. It takes "milliseconds" to mean less than a tenth of a second.
func doubleHold(r *results.Result, f results.Failover) results.Cell {
	const limit = 100 * time.Millisecond
	c := results.Cell{
		Figure:  both(worstOverlap(r.Plain.Forgotten), cmp.Or(twoHolders(r), "no result")),
		Verdict: verdictOn(f.Worst() < limit, near(float64(f.Worst()), float64(limit))),
		Reason:  "a holder that does not learn of the failover relies on its lock until the TTL is over; a failover that takes longer leaves less of that time",
	}
	if open := r.Forgotten(); worstOverlap(open) != "" {
		c.Figure = format.WithDetails(c.Figure, fmt.Sprintf("distlock without its quarantine: %s, or %s if the holder reaches all servers afterwards",
			format.Duration(open.Value.Worst()), format.Duration(results.Longest(open.Value.Following))))
	}
	return c
}

func recoveryTimes(rec results.Recovery) results.Cell {
	held := "locks kept, renewal"
	if rec.Lost > 0 {
		held = fmt.Sprintf("%d of %d locks lost, Renew said so after", rec.Lost, results.RecoveryClients)
	}
	return results.Cell{Figure: fmt.Sprintf("%s %s, release %s, hand-off %s, new lock %s", held,
		format.Duration(results.Longest(rec.Renewal)), format.Duration(results.Longest(rec.Release)), format.Duration(results.Longest(rec.Handoff)), format.Duration(results.Longest(rec.Lock)))}
}

// warning formats a warning time. A negative overlap means that the loss signal came in time.
func warning(overlap time.Duration) string {
	if overlap < 0 {
		return format.Duration(-overlap)
	}
	return format.Duration(overlap) + " too late"
}
