// Package claims judges results by the claims of a textbook chapter about locks on Redis, ZooKeeper
// and etcd. [Compare] makes the rows of the comparison, [Summary] the short form of those that
// are in the textbook's table, and [Answers] the sentences with which a report begins.
package claims

import (
	"cmp"
	"fmt"
	"time"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// Title begins each report.
const Title = "Lock backends compared"

// Textbook says where the claims come from, and BriefTextbook does so in the rest of the title's line.
const (
	Textbook = `"The textbook" is chapter 11 of a teaching text in Chinese, whose author and title we do not know. ` +
		`The chapter's heading translates as "Distributed locks, with the Redlock debate". ` +
		`It compares locks on Redis, ZooKeeper and etcd, and this report tests its claims.`
	BriefTextbook = `"the textbook" is a chapter on distributed locks in a Chinese teaching text`
)

// textbookRows are the eight rows of the textbook's table. Its claims are about servers, so the
// results of the plain recipes decide, and not those of distlock.
var textbookRows = []dimension{
	{
		name:    "CAP tendency",
		how:     "whether clients still get locks when servers fail (AP), or exclusion comes first (CP)",
		details: "On Redis, the primary dies while its replica lags, and the replica is promoted. On the others, a minority of the servers is killed, and then one more.",
		claims:  map[string]string{"redis": "AP", "zookeeper": "CP", "etcd": "CP (Raft)"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			if r.Backend == "redis" {
				return ofFailover(r, r.Unprotected(), func(f results.Failover) results.Cell {
					if f.Worst() == 0 {
						return results.Cell{Figure: "failover: one holder", Verdict: results.Differs, Reason: "the new primary granted no lock that was still held"}
					}
					return results.Cell{Figure: "failover: without a quarantine, locks granted, even those that were held",
						Verdict: results.Reproduced, Reason: "the promoted replica did not know the locks that it granted again: availability over consistency"}
				})
			}
			return ofLoss(r, func(l results.Loss) results.Cell {
				c := results.Cell{Figure: fmt.Sprintf("%d of %d killed: locks granted; %d killed: ", l.Minority, l.Servers, l.Majority)}
				if l.Granted {
					c.Figure += "locks granted"
					c.Verdict, c.Reason = results.Differs, "a lock was granted without a majority of the servers"
					return c
				}
				c.Figure += "no locks"
				c.Verdict, c.Reason = results.Reproduced, "locks were granted only while a majority of the servers was running: consistency over availability"
				return c
			})
		},
	},
	{
		name: "performance",
		how:  fmt.Sprintf("a fleet of %d clients with %d callers in all, and a new name for each lock (higher is better)", results.FleetClients, results.ManyContenders),
		details: "Each client has its own connections, and with distlock its two callers can share a request. The verdicts also cover one busy client and a single caller. " +
			"They judge only ratios, since the textbook's 100,000 queries a second for Redis and 10,000 for ZooKeeper are from unknown machines. " +
			"On a new name, zk.Lock needs more requests than on a used one, and distlock does not.",
		claims: map[string]string{"redis": "at least ten times ZooKeeper", "zookeeper": "low, at most a tenth of Redis: each write needs a majority", "etcd": "medium"},
		cell: func(r *results.Result, all *comparison) results.Cell {
			plain, library := headline(r)
			c := ofBoth(r, plain, library, all.throughput(r), func(results.Load) results.Cell { return all.judgeThroughput(r) })
			if c.Figure != "" && c.Verdict != results.Violated && r.Servers > 0 {
				c.Figure = format.WithDetails(c.Figure, "server: "+r.Durability)
			}
			if library.Ran && !r.Fleet.Ran {
				c.Figure = "one busy client instead of the fleet\n" + c.Figure
			}
			return c
		},
	},
	{
		name:     "acquire latency",
		how:      "median time to lock with 0 / 1 / 5 ms added to each round trip; the verdict is for 2 ms (lower is better)",
		howGiven: "median time to lock with 0 / 1 / 5 ms added to each round trip between client and servers (lower is better)",
		details:  "Calls for free locks start at a fixed rate. If the benchmark starts the servers, it also delays the traffic between them.",
		claims:   map[string]string{"redis": "1–3 ms (elsewhere: 1 ms)", "zookeeper": "10–50 ms", "etcd": "5–20 ms"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return outcome(r, r.Latency.Direct, nil, func(results.Latency) results.Cell {
				c := judgeLatency(r)
				if why := r.Latency.Far.Skipped; why != "" && c.Verdict == "" {
					c.Verdict, c.Reason = results.NotComparable, why
				}
				c.Figure = both(format.Medians(r.Plain.Latency), format.Medians(r.Latency))
				return c
			})
		},
	},
	{
		name: "client crash",
		how:  "longest time from kill -9 of the holder until a waiter gets the lock (lower is better)",
		claims: map[string]string{"redis": "by TTL expiry (coarse)", "zookeeper": "heartbeat lost, released at once (elsewhere: seconds)",
			"etcd": "lease heartbeat"},
		instead: map[string]string{"zookeeper": "ZooKeeper does not free a crashed holder's lock at once"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			if r.Backend == "memory" {
				return results.Cell{Verdict: results.NotComparable, Reason: "the locks vanish with the process"}
			}
			return outcome(r, r.Crash, func(c results.Crash) []string { return c.Violations }, func(c results.Crash) results.Cell {
				cell := results.Cell{Figure: format.WithDetails(ofTTL(results.Longest(c.Samples), c.TTL), fmt.Sprintf("median of %d kills: %s", len(c.Samples), format.Duration(c.Median())))}
				atOnce := c.OfTTL() < 0.1
				expiry := c.OfTTL() >= 0.5 && c.OfTTL() <= 1.5
				switch {
				case r.Backend == "zookeeper" && atOnce:
					cell.Verdict, cell.Reason = results.Reproduced, "released within a tenth of the session timeout"
				case r.Backend == "zookeeper":
					cell.Verdict, cell.Reason = results.Differs, "a session ends at its timeout, not when its connection breaks; the other claim, seconds, holds"
				case expiry:
					cell.Verdict, cell.Reason = results.Reproduced, "the lock is free when its TTL ends, counted from the last renewal; the holder renews every TTL/3"
				default:
					cell.Verdict, cell.Reason = results.Differs, "the time does not match a TTL that starts at the last renewal"
				}
				return cell
			})
		},
	},
	{
		name:    "re-entry",
		how:     "whether a holder can take its own lock again",
		details: "It tries with and without the option Reentrant. The requests are those of the second Lock and its Unlock.",
		claims:  map[string]string{"redis": "do it yourself", "zookeeper": "do it yourself (count in the znode)", "etcd": "do it yourself"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return outcome(r, r.Reentry, nil, func(re results.Reentry) results.Cell {
				c := results.Cell{Figure: "not supported"}
				if re.Counted {
					c.Figure = "counted by the library"
				}
				if re.Counted && re.Requests != results.NotCounted {
					c.Figure = format.WithDetails(c.Figure, fmt.Sprintf("%d requests", re.Requests))
				}
				if re.Refused {
					c.Figure = format.WithDetails(c.Figure, "refused without the option")
				}
				switch {
				case !re.Counted:
					c.Verdict, c.Reason = results.Differs, "counting in the client failed: the second Lock returned another token, or its Unlock released the lock too early"
				case re.Requests > 0:
					c.Verdict, c.Reason = results.Differs, "re-entry sent requests, so the servers take part in it"
				case r.Backend == "zookeeper":
					c.Verdict, c.Reason = results.Reproduced, "the client must count, as claimed, though it needs no counter in the znode: this library counts within the process"
				default:
					c.Verdict, c.Reason = results.Reproduced, "the servers do not support re-entry, so the client must count; this library does that within the process"
				}
				return c
			})
		},
	},
	{
		name: "fairness",
		how:  competition + " (lower is fairer)",
		details: "A grant is out of turn if its client has had the lock once already while another one waits. " +
			"Up to " + format.Percent(fifoTolerance) + " counts as first come, first served. Jain's index is 1 if all clients got the lock equally often.",
		claims: map[string]string{"redis": "none by default; FIFO in Redisson", "zookeeper": "FIFO by design", "etcd": "possible with watch"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			figure := func(l results.Load) string {
				return format.WithDetails(outOfTurn(l)+" out of turn", fmt.Sprintf("Jain %.3f, longest wait %s", l.Jain, format.Duration(l.Acquire.Max)))
			}
			return ofBoth(r, r.Plain.Contended(), r.Contended(), figure, func(l results.Load) results.Cell {
				fifo := l.OutOfTurn <= fifoTolerance
				c := results.Cell{Verdict: verdictOn(fifo == (r.Backend != "redis"), near(l.OutOfTurn, fifoTolerance)), Reason: "with the plain recipe, the first request after a release wins"}
				if fifo {
					c.Reason = "with the plain recipe, clients get the lock in order of arrival"
				}
				if r.Backend == "redis" && r.Contended().Value.OutOfTurn <= fifoTolerance {
					c.Reason += "; distlock keeps a queue, as Redisson does"
				}
				return c
			})
		},
	},
	{
		name:   "complexity",
		how:    "requests to take and release a free / a contended lock (fewer is simpler)",
		claims: map[string]string{"redis": "simple (one command)", "zookeeper": "medium (needs Curator)", "etcd": "medium"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return ofLoad(r, r.Alone, func(results.Load) results.Cell {
				library := cmp.Or(requestsPerCycle(r.Alone, r.Contended()), "requests not counted")
				if !results.HasPlain(r.Backend) {
					return results.Cell{Figure: library}
				}
				judged := r.Plain.Contended()
				if r.Backend == "redis" { // its waiters only repeat the one command, the more often the slower the holder
					judged = r.Plain.Alone
				}
				c := ofLoad(r, judged, func(l results.Load) results.Cell { return judgeComplexity(r.Backend, l.RequestsPerCycle) })
				c.Figure = both(requestsPerCycle(r.Plain.Alone, r.Plain.Contended()), library)
				return c
			})
		},
	},
	{
		name: "typical use",
		how:  "recommended use, based on the other rows",
		claims: map[string]string{"redis": "high concurrency, tolerates rare edge cases", "zookeeper": "strong consistency (finance, configuration)",
			"etcd": "Kubernetes controller election"},
		cell: func(r *results.Result, _ *comparison) results.Cell {
			return results.Cell{Figure: uses[r.Backend], Verdict: results.NotComparable, Reason: "a recommendation cannot be measured"}
		},
	},
}

// Split divides the rows of Compare into those of the textbook's table and the others.
func Split(rows []results.Row) (textbook, more []results.Row) {
	n := min(len(textbookRows), len(rows))
	return rows[:n], rows[n:]
}

var latencyClaims = map[string]span{"redis": {1, 3}, "zookeeper": {10, 50}, "etcd": {5, 20}} // ms

// competition describes the load of the rows about one contended lock.
var competition = fmt.Sprintf("%d clients compete for one lock, and hold it for %d ms", results.HotContenders, results.Work.Milliseconds())

// ofTTL formats d, also as a share of ttl.
func ofTTL(d, ttl time.Duration) string {
	return fmt.Sprintf("%s, %.2f × TTL", format.Duration(d), float64(d)/float64(ttl))
}

// fifoTolerance is the largest share of grants out of turn with which a lock still counts as
// first come, first served. A few look so on every backend: a wait starts when Lock is called, and
// another client may get the lock twice before the request reaches the server.
const fifoTolerance = 0.1

var uses = map[string]string{
	"memory":    "tests of code that uses locks",
	"redis":     "jobs that may rarely run twice, or that check fencing tokens",
	"redlock":   "like Redis, but a server may fail",
	"zookeeper": "locks that must survive the loss of a server",
	"etcd":      "locks that must survive the loss of a server",
}

// judgeLatency judges the claim at a round trip of 2 ms. The textbook does not name its network, but
// its 1 to 3 ms for Redis are one round trip.
func judgeLatency(r *results.Result) results.Cell {
	claim, ok := latencyClaims[r.Backend]
	if !ok {
		return results.Cell{}
	}
	if r.Given() {
		return unknownMachines
	}
	l := r.Plain.Latency
	return outcome(r, l.Near, nil, func(near results.Latency) results.Cell {
		return outcome(r, l.Far, nil, func(far results.Latency) results.Cell {
			ms := func(l results.Latency) float64 { return float64(l.Acquire.P50) / float64(time.Millisecond) }
			at2ms := ms(near) + (ms(far)-ms(near))/4
			c, how := claim.latency(at2ms)
			if c.Verdict == results.Reproduced { // a figure at the end of the range is inside it in one run, and outside in the next
				how = "within a factor of two of the claim"
			}
			c.Reason = fmt.Sprintf("at the round trip of 2 ms that the claim for Redis implies, the plain recipe would take %.1f ms, which is %s", at2ms, how)
			if !near.Members && !results.OnRedis(r.Backend) {
				c.Reason += "; no time was added between the external servers"
			}
			return c
		})
	})
}

// requestsPerCycle formats the requests for a free lock and for a contended one.
func requestsPerCycle(free, contended results.Outcome[results.Load]) string {
	if !results.Valid(free) || free.Value.RequestsPerCycle == 0 {
		return ""
	}
	if !results.Valid(contended) {
		return fmt.Sprintf("%.1f / – requests", free.Value.RequestsPerCycle)
	}
	return fmt.Sprintf("%.1f / %.1f requests", free.Value.RequestsPerCycle, contended.Value.RequestsPerCycle)
}

// judgeComplexity calls a recipe simple if a cycle is little more than one request to
// lock and one to unlock.
func judgeComplexity(backend string, requestsPerCycle float64) results.Cell {
	if requestsPerCycle == 0 {
		return results.Cell{Verdict: results.NotMeasured, Reason: "requests were not counted"}
	}
	simple := requestsPerCycle < 3
	c := results.Cell{Verdict: results.Differs, Reason: "a waiter of the plain recipe needs several steps: it joins a queue, watches its predecessor and reads again"}
	if simple {
		c.Reason = "the plain recipe needs one request to lock and one to unlock"
	}
	if simple == (backend == "redis") {
		c.Verdict = results.Reproduced
	}
	return c
}
