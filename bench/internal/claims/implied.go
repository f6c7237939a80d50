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
		name:   "speed ranking",
		how:    "rank among Redis, etcd and ZooKeeper, by the cycles/s of the plain recipes in the row performance",
		claims: map[string]string{"redis": "first", "etcd": "second", "zookeeper": "third"},
		cell: func(r *results.Result, all *comparison) results.Cell {
			if !slices.Contains(claimed, r.Backend) {
				return results.Cell{Verdict: results.NotComparable, Reason: "the textbook ranks only Redis, etcd and ZooKeeper"}
			}
			return ofLoad(r, results.Peak(r.Plain.ByCallers()), func(l results.Load) results.Cell { return all.rank(r) })
		},
	},
	{
		name: "cost",
		how:  "cores in use in the row performance, and how many were idle while a process waited for the disk; CPU time of all servers and requests for each cycle; distlock lets concurrent calls share a request on etcd",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofBoth(r, results.Peak(r.Plain.ByCallers()), results.Peak(r.ByCallers()), func(l results.Load) string {
				c := l.Cores
				switch {
				case c.Client == 0:
					return "unknown on this system"
				case c.Servers == 0:
					return fmt.Sprintf("client %.2f, idle %.2f", c.Client, c.Idle)
				}
				return fmt.Sprintf("client %.2f, servers %.2f, idle %.2f (disk %.2f); %s and %.2g requests per cycle",
					c.Client, c.Servers, c.Idle, c.Disk, format.Duration(l.ServerCPU()), l.RequestsPerCycle)
			}, nil)
		},
	},
	{
		name: "callers",
		how:  fmt.Sprintf("cycles/s of 1, %d, %d and %d goroutines with one lock each", results.FewContenders, results.ManyContenders, results.MostContenders),
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofLoad(r, r.Most, func(results.Load) results.Cell {
				return results.Cell{Figure: both(sweep(r.Plain.ByCallers()), sweep(r.ByCallers()))}
			})
		},
	},
	{
		name:   "write limit",
		how:    fmt.Sprintf("most writes per second that the plain recipe reached, two for each cycle, and the fewest callers that reached 80 %% of it; reads per second of %d callers", results.ManyContenders),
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
				return results.Cell{Figure: both(percentiles(r.Plain.Latency.Direct), percentiles(r.Latency.Direct)) +
					fmt.Sprintf("\n%s calls at %s/s, which began %s late", format.Thousands(int(l.Acquire.Count)), format.Count(l.Rate), format.Duration(l.Late))}
			})
		},
	},
	{
		name: "contended lock",
		how:  fmt.Sprintf("%d clients compete for one lock; a waiter of etcd's plain recipe watches from a past revision, which the server serves only every 100 ms", results.HotContenders),
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofBoth(r, r.Plain.Hot, r.Hot, contended, nil)
		},
	},
	{
		name: "contended lock, one client",
		how:  fmt.Sprintf("%d goroutines of one client compete for one lock; the client queues them and lets one at a time ask the server", results.HotContenders),
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofLoad(r, r.Local, func(l results.Load) results.Cell { return results.Cell{Figure: contended(l)} })
		},
	},
	{
		name: "hand-off",
		how:  fmt.Sprintf("%d clients compete for one lock; time from the call of Unlock until the next holder's Lock returns", results.HotContenders),
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofLoad(r, r.Hot, func(l results.Load) results.Cell {
				return results.Cell{Figure: fmt.Sprintf("p50 %s, p99 %s", format.Duration(l.Handoff.P50), format.Duration(l.Handoff.P99))}
			})
		},
	},
	{
		name:   "price of fairness",
		how:    fmt.Sprintf("%d clients compete for one lock: cycles/s of distlock with its queue, against distlock with waiters that call TryLock every %v; median of the rounds", results.HotContenders, results.PollInterval),
		claims: map[string]string{"redis": "30–50 % less throughput"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			if r.Backend == "redlock" || r.Backend == "memory" {
				return results.Cell{Verdict: results.NotComparable, Reason: "the backend promises no order of waiters"}
			}
			return ofLoad(r, r.Hot, func(queue results.Load) results.Cell {
				return ofLoad(r, r.Polling, func(polls results.Load) results.Cell { return priceOfFairness(queue, polls) })
			})
		},
	},
	{
		name:   "wake-up cost",
		how:    fmt.Sprintf("%d clients compete for one lock; distlock's requests per cycle, including renewals and heartbeats", results.HotContenders),
		claims: map[string]string{"redis": "polling or pub/sub, costs more than a watch", "zookeeper": "watch, costs less than Redis"},
		cell: func(r *results.Result, all *comparison) results.Cell {
			return ofLoad(r, r.Hot, func(l results.Load) results.Cell {
				if l.RequestsPerCycle == 0 {
					return results.Cell{Verdict: results.NotMeasured, Reason: "requests were not counted"}
				}
				c := results.Cell{Figure: fmt.Sprintf("%.1f requests/cycle", l.RequestsPerCycle)}
				redis, zk := all.results["redis"], all.results["zookeeper"]
				switch r.Backend { // it may not be the first of its backend
				case "redis":
					redis = r
				case "zookeeper":
					zk = r
				}
				if redis == nil || zk == nil || redis.Hot.Value.RequestsPerCycle == 0 || zk.Hot.Value.RequestsPerCycle == 0 {
					c.Verdict, c.Reason = results.NotMeasured, "needs Redis and ZooKeeper in the same run"
					return c
				}
				a, b := redis.Hot.Value.RequestsPerCycle, zk.Hot.Value.RequestsPerCycle
				c.Reason = fmt.Sprintf("requests per cycle with %d clients: Redis with pub/sub %.1f, ZooKeeper %.1f", results.HotContenders, a, b)
				switch {
				case math.Abs(a-b) <= edge*b:
					c.Verdict = results.Borderline
				case b < a:
					c.Verdict = results.Reproduced
				default:
					c.Verdict = results.Differs
				}
				return c
			})
		},
	},
	{
		name:   "double hold",
		how:    "time for which a lock has two holders after its server was killed; Redis: after a failover to a replica that lags, until the first holder gets the loss signal",
		claims: map[string]string{"redis": "rare, and lasts milliseconds"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			if r.Backend == "redis" {
				return ofFailover(r, doubleHold)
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
		name: "partition",
		how:  "the holder is cut off from all servers: time at which it gets the loss signal minus time at which a rival gets the lock; below zero, they do not overlap",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			if r.Backend == "memory" {
				return noServer
			}
			return outcome(r, r.Partition, func(p results.Partition) []string { return p.Violations }, func(p results.Partition) results.Cell {
				overlaps := p.Overlaps()
				return results.Cell{Figure: fmt.Sprintf("%s, at worst %s, %d cuts, TTL %v", signed(results.Median(overlaps)), signed(slices.Max(overlaps)), len(overlaps), p.TTL)}
			})
		},
	},
	{
		name: "server killed",
		how: fmt.Sprintf("the leader is killed, or any server if there is no leader; time from the kill until the slowest of %d clients has renewed its lock, released a lock, got a lock that another client released (hand-off), or connected and got a free lock (new lock); failed calls are repeated",
			results.RecoveryClients),
		cell: func(r *results.Result, _ *comparison) results.Cell {
			c := ofRecovery(r, r.Killed, recoveryTimes)
			if c.Figure != "" && r.Servers == 1 {
				c.Verdict, c.Reason = results.NotComparable, "there is no second server to take over; the server was restarted at once, but without its locks, since it keeps nothing on disk. Without a restart, holders would have been notified when their leases expired"
			}
			return c
		},
	},
	{
		name: "server paused",
		how:  "as above, but the server is paused: its connections stay open, but it does not reply, as if its machine had lost power or its network",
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
		how:  "source of the token's number; whether tokens grow was checked at every grant of this run",
		cell: func(r *results.Result, _ *comparison) results.Cell {
			grants := r.Grants()
			if vs := r.Violations(); len(vs) > 0 {
				return results.Cell{Figure: "see violations", Verdict: results.Violated, Reason: vs[0]}
			}
			if grants == 0 {
				return results.Cell{Verdict: results.NotMeasured, Reason: cmp.Or(r.Failure, r.Missing, "no lock was granted in this run")}
			}
			return results.Cell{Figure: fmt.Sprintf("%s; growing over %s grants", numbers[r.Backend], format.Count(float64(grants)))}
		},
	},
	{
		name:   "operations",
		how:    "servers in this run, and their version",
		claims: map[string]string{"redis": "usually already deployed", "zookeeper": "must be deployed for locks"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			if r.Servers == 0 {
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
			rate = format.Count(l.Value.CyclesPerSecond)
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
			Figure:  fmt.Sprintf("%s writes/s, from %d callers on; %s reads/s", format.Count(best.QPS()), loads[knee].Value.Contenders, format.Count(reads.CyclesPerSecond)),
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
	return fmt.Sprintf("%s cycles/s%s, wait p50 %s, p99 %s", format.Count(l.CyclesPerSecond), format.Spread(l.Rates), format.Duration(l.Acquire.P50), format.Duration(l.Acquire.P99))
}

func priceOfFairness(queue, polls results.Load) results.Cell {
	// The two loads run one after the other in each round, so these ratios vary less than the rates.
	var ratios []float64
	for i := range min(len(queue.Rates), len(polls.Rates)) {
		ratios = append(ratios, queue.Rates[i]/polls.Rates[i])
	}
	less := 100 * (1 - results.Median(ratios))
	c := results.Cell{Figure: fmt.Sprintf("%.0f %% less", less)}
	if less < 0 {
		c.Figure = fmt.Sprintf("%.0f %% more", -less)
	}
	c.Figure += fmt.Sprintf("; wait p99 %s instead of %s", format.Duration(queue.Acquire.P99), format.Duration(polls.Acquire.P99))
	c.Verdict, c.Reason = results.Differs, "the queue costs less than claimed: a release passes the lock on, so a turn needs no further request"
	switch {
	case less > 50:
		c.Reason = "the queue costs more than claimed"
	case less >= 30:
		c.Verdict, c.Reason = results.Reproduced, "the queue costs what is claimed"
	}
	return c
}

// doubleHold takes "milliseconds" to mean less than a tenth of a second.
func doubleHold(f results.Failover) results.Cell {
	const limit = 100 * time.Millisecond
	typical := results.Median(f.Following)
	return results.Cell{
		Figure: fmt.Sprintf("%s with a TTL of %v; %s if the holder cannot reach the new primary",
			format.MedianAndRange(f.Following), f.TTL, format.Duration(results.Median(f.Stranded))),
		Verdict: verdictOn(typical < limit, near(float64(typical), float64(limit))),
		Reason:  "it lasts until the holder's next renewal, up to a third of the TTL, or else until its deadline; a failover that takes longer leaves less of that time",
	}
}

func recoveryTimes(rec results.Recovery) results.Cell {
	held := "locks kept, renewal"
	if rec.Lost > 0 {
		held = fmt.Sprintf("%d of %d locks lost, holders notified after", rec.Lost, results.RecoveryClients)
	}
	return results.Cell{Figure: fmt.Sprintf("%s %s, release %s, hand-off %s, new lock %s", held,
		format.Duration(slices.Max(rec.Renewal)), format.Duration(slices.Max(rec.Release)), format.Duration(slices.Max(rec.Handoff)), format.Duration(slices.Max(rec.Lock)))}
}

func signed(d time.Duration) string {
	if d < 0 {
		return "−" + format.Duration(-d)
	}
	return "+" + format.Duration(d)
}
