package bench

import (
	"cmp"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A Row is one line of the comparison.
type Row struct {
	Dimension string `json:"dimension"`
	How       string `json:"how"`     // describes the measurement
	Claimed   bool   `json:"claimed"` // the textbook makes a claim about at least one backend
	Cells     []Cell `json:"cells"`
}

// A Cell compares a claim of the textbook with the result of one backend.
type Cell struct {
	Backend   string  `json:"backend"`
	Claim     string  `json:"claim,omitempty"`
	Figure    string  `json:"figure,omitempty"` // the result
	Verdict   Verdict `json:"verdict"`
	Direction string  `json:"direction,omitempty"` // faster or slower, if a number differs from the claim
	Reason    string  `json:"reason"`
}

// claimed lists the backends that the textbook compares, in its order.
var claimed = []string{"redis", "zookeeper", "etcd"}

const noClaim = "the textbook makes no claim here"

// A dimension defines a row of the comparison.
type dimension struct {
	name, how string
	claims    map[string]string
	cell      func(*Result, *comparison) Cell // compare sets Claim and Backend
}

// A comparison contains the results of all backends, for cells that compare them.
type comparison struct{ results map[string]*Result }

// compare makes the rows of the comparison.
func compare(results []*Result) []Row {
	all := &comparison{results: map[string]*Result{}}
	for _, r := range results {
		all.results[r.Backend] = r
	}
	var rows []Row
	for _, d := range dimensions {
		row := Row{Dimension: d.name, How: d.how}
		for _, r := range results {
			c := d.cell(r, all)
			c.Backend, c.Claim = r.Backend, d.claims[r.Backend]
			if c.Claim == "" && (c.Verdict == "" || c.Verdict == Reproduced || c.Verdict == Differs || c.Verdict == Borderline) {
				c.Verdict, c.Direction, c.Reason = NotComparable, "", noClaim
			}
			row.Claimed = row.Claimed || c.Claim != ""
			row.Cells = append(row.Cells, c)
		}
		rows = append(rows, row)
	}
	return rows
}

var dimensions = []dimension{
	{
		name:   "CAP tendency",
		how:    "can clients still acquire locks after a minority of the servers was killed, and after one more was killed?",
		claims: map[string]string{"redis": "AP", "zookeeper": "CP", "etcd": "CP (Raft)"},
		cell: func(r *Result, _ *comparison) Cell {
			return ofLoss(r, func(l Loss) Cell {
				then := "no locks"
				if l.Granted {
					then = "locks granted"
				}
				if l.Servers == 1 {
					return Cell{Figure: "only server killed: " + then, Verdict: NotComparable,
						Reason: "the claim is about failover to a replica; this run used one server without a replica"}
				}
				c := Cell{Figure: fmt.Sprintf("%d of %d killed: locks granted; %d killed: %s", l.Minority, l.Servers, l.Majority, then)}
				c.Verdict, c.Reason = Reproduced, "locks were granted only while a majority of the servers was running: consistency over availability"
				if l.Granted {
					c.Verdict, c.Reason = Differs, "a lock was granted without a majority of the servers"
				}
				return c
			})
		},
	},
	{
		name:   "performance",
		how:    fmt.Sprintf("%d goroutines share one client and use one lock each; a cycle is one Lock and one Unlock", manyContenders),
		claims: map[string]string{"redis": "100k+ QPS", "zookeeper": "low: each write needs a majority (Q6: 10k QPS)", "etcd": "medium"},
		cell: func(r *Result, all *comparison) Cell {
			return ofLoad(r, r.Many, func(l Load) Cell {
				figure := fmt.Sprintf("%s cycles/s", count(l.CyclesPerSecond))
				qps := l.CyclesPerSecond * l.RequestsPerCycle
				if qps > 0 {
					figure += fmt.Sprintf(", %s requests/s", count(qps))
				}
				var c Cell
				switch claim, ok := qpsClaims[r.Backend]; {
				case ok && qps == 0:
					c = Cell{Verdict: NotMeasured, Reason: "requests were not counted"}
				case ok:
					var how string
					c, how = claim.throughput(qps)
					c.Reason = fmt.Sprintf("requests/s are %s; servers and clients share %d cores", how, runtime.GOMAXPROCS(0))
				case r.Backend == "etcd":
					c = all.middle(r, func(r *Result) float64 { return r.Many.Value.CyclesPerSecond })
				}
				c.Figure = figure
				return c
			})
		},
	},
	{
		name:   "speed ranking",
		how:    "rank among Redis, etcd and ZooKeeper, by the cycles/s of the row above",
		claims: map[string]string{"redis": "first", "etcd": "second", "zookeeper": "third"},
		cell: func(r *Result, all *comparison) Cell {
			if !slices.Contains(claimed, r.Backend) {
				return Cell{Verdict: NotComparable, Reason: "the textbook ranks only Redis, etcd and ZooKeeper"}
			}
			return ofLoad(r, r.Many, func(l Load) Cell { return all.rank(r) })
		},
	},
	{
		name:   "acquire latency",
		how:    "time that Lock takes if no other client uses the lock",
		claims: map[string]string{"redis": "1–3 ms (Q6: 1 ms)", "zookeeper": "10–50 ms", "etcd": "5–20 ms"},
		cell: func(r *Result, _ *comparison) Cell {
			return ofLoad(r, r.Alone, func(l Load) Cell {
				q := l.Acquire
				var c Cell
				if claim, ok := latencyClaims[r.Backend]; ok {
					var how string
					c, how = claim.latency(float64(q.P50) / float64(time.Millisecond))
					c.Reason = fmt.Sprintf("p50 is %s; %s; %s", how, r.distance(), r.Durability)
				}
				c.Figure = fmt.Sprintf("p50 %s, p90 %s, p99 %s", dur(q.P50), dur(q.P90), dur(q.P99))
				return c
			})
		},
	},
	{
		name: "client crash",
		how:  "time from kill -9 of the process that holds the lock until a waiter gets the lock: median, range, and the median as a multiple of the TTL",
		claims: map[string]string{"redis": "by TTL expiry (coarse)", "zookeeper": "heartbeat lost, released at once (Q6: seconds)",
			"etcd": "lease heartbeat"},
		cell: func(r *Result, _ *comparison) Cell {
			if r.Backend == "memory" {
				return Cell{Verdict: NotComparable, Reason: "the locks vanish with the process"}
			}
			return outcome(r, r.Crash, func(c Crash) []string { return c.Violations }, func(c Crash) Cell {
				cell := Cell{Figure: fmt.Sprintf("%s (%s–%s), %d kills, %.2f × TTL", dur(c.median()),
					dur(c.Samples[0]), dur(c.Samples[len(c.Samples)-1]), len(c.Samples), c.ofTTL())}
				atOnce := c.ofTTL() < 0.1
				expiry := c.ofTTL() >= 0.5 && c.ofTTL() <= 1.5
				switch {
				case r.Backend == "zookeeper" && atOnce:
					cell.Verdict, cell.Reason = Reproduced, "released within a tenth of the session timeout"
				case r.Backend == "zookeeper":
					cell.Verdict, cell.Reason = Differs, "a session ends at its timeout, not when its connection breaks; the claim of Q6 (seconds) holds"
				case expiry:
					cell.Verdict, cell.Reason = Reproduced, "the lock is free when its TTL ends, counted from the last renewal; the holder renews every TTL/3"
				default:
					cell.Verdict, cell.Reason = Differs, "the time does not match a TTL that starts at the last renewal"
				}
				return cell
			})
		},
	},
	{
		name:   "re-entry",
		how:    "the holder calls Lock again for its own lock, with and without the option Reentrant; the requests are those of the second Lock and its Unlock",
		claims: map[string]string{"redis": "do it yourself", "zookeeper": "do it yourself (count in the znode)", "etcd": "do it yourself"},
		cell: func(r *Result, _ *comparison) Cell {
			return outcome(r, r.Reentry, nil, func(re Reentry) Cell {
				c := Cell{Figure: "not supported"}
				if re.Counted {
					c.Figure = fmt.Sprintf("counted by the library, %d requests", re.Requests)
				}
				if re.Refused {
					c.Figure += "; refused without the option"
				}
				switch {
				case !re.Counted:
					c.Verdict, c.Reason = Reproduced, "the second Lock returned another token, or its Unlock released the lock too early"
				case re.Requests > 0:
					c.Verdict, c.Reason = Differs, "re-entry sent requests, so the servers take part in it"
				case r.Backend == "zookeeper":
					c.Verdict, c.Reason = Differs, "the client must count, as claimed, but it needs no counter in the znode: this library counts within the process"
				default:
					c.Verdict, c.Reason = Reproduced, "the servers do not support re-entry, so the client must count; this library does that within the process"
				}
				return c
			})
		},
	},
	{
		name: "fairness",
		how: fmt.Sprintf("%d clients compete for one lock; overtaken = share of waits during which another client got the lock twice (up to %s counts as first come, first served); Jain = Jain's fairness index, 1 if all clients got the lock equally often",
			hotContenders, percent(fifoTolerance)),
		claims: map[string]string{"redis": "none by default; FIFO in Redisson", "zookeeper": "FIFO by design", "etcd": "possible with watch"},
		cell: func(r *Result, _ *comparison) Cell {
			return ofLoad(r, r.Hot, func(l Load) Cell {
				fifo := l.Overtaken <= fifoTolerance
				c := Cell{Figure: fmt.Sprintf("overtaken in %s, Jain %.3f, longest wait %s", percent(l.Overtaken), l.Jain, dur(l.Acquire.Max))}
				if fifo {
					c.Reason = "clients get the lock in order of arrival"
				} else {
					c.Reason = "clients do not get the lock in order of arrival: the first request after a release wins"
				}
				c.Verdict = Differs
				if fifo && r.Backend == "redis" {
					c.Reason += ": Redis has no order of its own, so this library keeps a queue, as Redisson does"
				}
				if fifo {
					c.Verdict = Reproduced
				}
				return c
			})
		},
	},
	{
		name:   "complexity",
		how:    "requests per cycle if no other client uses the lock, including renewals and heartbeats; lines of code of the backend, without tests, comments and code that all backends share",
		claims: map[string]string{"redis": "simple (one command)", "zookeeper": "medium (needs Curator)", "etcd": "medium"},
		cell: func(r *Result, all *comparison) Cell {
			if r.Code.Own == 0 {
				return Cell{Verdict: NotMeasured, Reason: "the source code of the backends is not on this machine"}
			}
			c := Cell{Figure: thousands(r.lines()) + " lines"}
			if l := r.Alone.Value; r.Alone.Ran && l.RequestsPerCycle > 0 {
				c.Figure = fmt.Sprintf("%.1f requests/cycle, %s", l.RequestsPerCycle, c.Figure)
			}
			redis := all.results["redis"]
			switch l := r.Alone.Value; {
			case r.Backend == "redis" && l.RequestsPerCycle == 0:
				c.Verdict, c.Reason = NotMeasured, "requests were not counted in this run"
			case r.Backend == "redis" && l.RequestsPerCycle < 2.5:
				c.Verdict, c.Reason = Reproduced, "one request (a script) acquires the lock and one releases it; the rest of the code makes the lock safe to use"
			case r.Backend == "redis":
				c.Verdict, c.Reason = Differs, "Lock and Unlock need more than one request each"
			case redis == nil || redis.Code.Own == 0:
				c.Verdict, c.Reason = NotMeasured, "needs Redis in the same run, for comparison"
			case near(float64(r.lines()), float64(redis.lines())):
				c.Verdict, c.Reason = Borderline, fmt.Sprintf("about as much code as for Redis (%s lines)", thousands(redis.lines()))
			case r.lines() > redis.lines():
				c.Verdict, c.Reason = Reproduced, fmt.Sprintf("more code than for Redis (%s lines); it includes the whole lock recipe, so no recipe library such as Curator is needed", thousands(redis.lines()))
			default:
				c.Verdict, c.Reason = Differs, fmt.Sprintf("less code than for Redis (%s lines), where the client must implement what the server lacks", thousands(redis.lines()))
			}
			return c
		},
	},
	{
		name: "typical use",
		how:  "recommended use, based on the other rows",
		claims: map[string]string{"redis": "high concurrency, tolerates rare edge cases", "zookeeper": "strong consistency (finance, configuration)",
			"etcd": "Kubernetes controller election"},
		cell: func(r *Result, _ *comparison) Cell {
			return Cell{Figure: uses[r.Backend], Verdict: NotComparable, Reason: "a recommendation cannot be measured"}
		},
	},
	{
		name: "contended lock",
		how:  fmt.Sprintf("%d clients compete for one lock; a hand-off is the change from one holder to the next", hotContenders),
		cell: func(r *Result, _ *comparison) Cell { return ofLoad(r, r.Hot, throughput) },
	},
	{
		name: "contended lock, one client",
		how:  fmt.Sprintf("%d goroutines of one client compete for one lock; the client queues them and lets one at a time ask the server", hotContenders),
		cell: func(r *Result, _ *comparison) Cell { return ofLoad(r, r.Local, throughput) },
	},
	{
		name: "hand-off",
		how:  fmt.Sprintf("%d clients compete for one lock; time from the call of Unlock until the next holder's Lock returns", hotContenders),
		cell: func(r *Result, _ *comparison) Cell {
			return ofLoad(r, r.Hot, func(l Load) Cell {
				return Cell{Figure: fmt.Sprintf("p50 %s, p99 %s", dur(l.Handoff.P50), dur(l.Handoff.P99))}
			})
		},
	},
	{
		name:   "wake-up cost",
		how:    fmt.Sprintf("%d clients compete for one lock; requests per cycle, including renewals and heartbeats", hotContenders),
		claims: map[string]string{"redis": "polling or pub/sub, costs more than a watch", "zookeeper": "watch, costs less than Redis"},
		cell: func(r *Result, all *comparison) Cell {
			return ofLoad(r, r.Hot, func(l Load) Cell {
				if l.RequestsPerCycle == 0 {
					return Cell{Verdict: NotMeasured, Reason: "requests were not counted"}
				}
				c := Cell{Figure: fmt.Sprintf("%.1f requests/cycle", l.RequestsPerCycle)}
				redis, zk := all.results["redis"], all.results["zookeeper"]
				if redis == nil || zk == nil || redis.Hot.Value.RequestsPerCycle == 0 || zk.Hot.Value.RequestsPerCycle == 0 {
					c.Verdict, c.Reason = NotMeasured, "needs Redis and ZooKeeper in the same run"
					return c
				}
				a, b := redis.Hot.Value.RequestsPerCycle, zk.Hot.Value.RequestsPerCycle
				c.Reason = fmt.Sprintf("requests per cycle with %d clients: Redis %.1f, ZooKeeper %.1f", hotContenders, a, b)
				switch {
				case math.Abs(a-b) <= edge*b:
					c.Verdict = Borderline
				case b < a:
					c.Verdict = Reproduced
				default:
					c.Verdict = Differs
				}
				return c
			})
		},
	},
	{
		name: "server killed",
		how: fmt.Sprintf("the leader is killed, or any server if there is no leader; time from the kill until the slowest of %d clients has renewed its lock, released a lock, got a lock that another client released (hand-off), or connected and got a free lock (new lock); failed calls are repeated",
			recoveryClients),
		cell: func(r *Result, _ *comparison) Cell {
			c := ofRecovery(r, r.Killed)
			if c.Figure != "" && r.Servers == 1 {
				c.Verdict, c.Reason = NotComparable, "there is no second server to take over; the server was restarted at once, but without its locks, since it keeps nothing on disk. Without a restart, holders would have been notified when their leases expired"
			}
			return c
		},
	},
	{
		name: "server paused",
		how:  "as above, but the server is paused: its connections stay open, but it does not reply, as if its machine had lost power or its network",
		cell: func(r *Result, _ *comparison) Cell { return ofRecovery(r, r.Silent) },
	},
	{
		name: "loss of the majority",
		how:  "a client calls Lock after the majority of the servers was killed; the time is how long it waited",
		cell: func(r *Result, _ *comparison) Cell {
			return ofLoss(r, func(l Loss) Cell {
				if l.Granted {
					return Cell{Figure: fmt.Sprintf("%d of %d killed: lock granted", l.Majority, l.Servers)}
				}
				return Cell{Figure: fmt.Sprintf("%d of %d killed: no lock in %s", l.Majority, l.Servers, dur(l.Waited))}
			})
		},
	},
	{
		name: "fencing token",
		how:  "source of the token's number; whether tokens grow was checked at every grant of this run",
		cell: func(r *Result, _ *comparison) Cell {
			grants := r.grants()
			if vs := r.violations(); len(vs) > 0 {
				return Cell{Figure: "see violations", Verdict: Violated, Reason: vs[0]}
			}
			if grants == 0 {
				return Cell{Verdict: NotMeasured, Reason: cmp.Or(r.Failure, r.missing, "no lock was granted in this run")}
			}
			return Cell{Figure: fmt.Sprintf("%s; growing over %s grants", numbers[r.Backend], count(float64(grants)))}
		},
	},
	{
		name:   "operations",
		how:    "servers in this run, and their version",
		claims: map[string]string{"redis": "usually already deployed", "zookeeper": "must be deployed for locks"},
		cell: func(r *Result, _ *comparison) Cell {
			if r.Servers == 0 {
				return Cell{Figure: "none", Verdict: NotComparable, Reason: "it needs no server"}
			}
			return Cell{Figure: fmt.Sprintf("%d × %s", r.Servers, cmp.Or(r.Version, "unknown version")),
				Verdict: NotComparable, Reason: "which servers are already deployed differs between organizations"}
		},
	},
}

// The claims of the textbook that are numbers.
var (
	qpsClaims     = map[string]span{"redis": {100_000, infinity}, "zookeeper": {10_000, 10_000}}
	latencyClaims = map[string]span{"redis": {1, 3}, "zookeeper": {10, 50}, "etcd": {5, 20}} // ms
)

// fifoTolerance is the largest share of overtaken waits with which a lock still counts as
// first come, first served. A few waits look overtaken on every backend: a wait starts when
// Lock is called, and another client may get the lock twice before the request reaches the
// server.
const fifoTolerance = 0.01

var uses = map[string]string{
	"memory":    "tests of code that uses locks",
	"redis":     "jobs that may rarely run twice, or that check fencing tokens",
	"redlock":   "like Redis, but a server may fail",
	"zookeeper": "locks that must survive the loss of a server",
	"etcd":      "locks that must survive the loss of a server",
}

var numbers = map[string]string{
	"memory": "counter", "redis": "hybrid clock (10 µs)", "redlock": "hybrid clock, agreed by a majority",
	"zookeeper": "czxid", "etcd": "create revision",
}

func throughput(l Load) Cell {
	return Cell{Figure: fmt.Sprintf("%s hand-offs/s, wait p50 %s, p99 %s, Jain %.3f",
		count(l.CyclesPerSecond), dur(l.Acquire.P50), dur(l.Acquire.P99), l.Jain)}
}

// outcome returns the cell for a result, or a cell that says why there is none. A violation
// invalidates the result: a lock without mutual exclusion is fast.
func outcome[T any](r *Result, o Outcome[T], violations func(T) []string, cell func(T) Cell) Cell {
	if violations != nil {
		if vs := violations(o.Value); len(vs) > 0 {
			return Cell{Figure: "invalid", Verdict: Violated, Reason: vs[0]}
		}
	}
	if o.Ran {
		return cell(o.Value)
	}
	return Cell{Verdict: NotMeasured, Reason: cmp.Or(o.Failure, o.Skipped, r.Failure, r.missing, "not selected for this run")}
}

func ofLoad(r *Result, o Outcome[Load], cell func(Load) Cell) Cell {
	return outcome(r, o, func(l Load) []string { return l.Violations }, func(l Load) Cell {
		c := cell(l)
		if l.Lost > 0 {
			c.Figure += fmt.Sprintf(" (%d locks lost while held)", l.Lost)
		}
		if l.Repeated > 0 {
			c.Figure += fmt.Sprintf(" (%d calls of Unlock repeated)", l.Repeated)
		}
		return c
	})
}

func ofLoss(r *Result, cell func(Loss) Cell) Cell {
	if r.Backend == "memory" {
		return Cell{Verdict: NotComparable, Reason: "it needs no server"}
	}
	return outcome(r, r.Loss, func(l Loss) []string { return l.Violations }, cell)
}

func ofRecovery(r *Result, o Outcome[Recovery]) Cell {
	if r.Backend == "memory" {
		return Cell{Verdict: NotComparable, Reason: "it needs no server"}
	}
	return outcome(r, o, func(rec Recovery) []string { return rec.Violations }, func(rec Recovery) Cell {
		held := "locks kept, renewal"
		if rec.Lost > 0 {
			held = fmt.Sprintf("%d of %d locks lost, holders notified after", rec.Lost, recoveryClients)
		}
		return Cell{Figure: fmt.Sprintf("%s %s, release %s, hand-off %s, new lock %s", held,
			dur(slices.Max(rec.Renewal)), dur(slices.Max(rec.Release)), dur(slices.Max(rec.Handoff)), dur(slices.Max(rec.Lock)))}
	})
}

// distance says whether there is a network between the clients and the servers.
func (r *Result) distance() string {
	if r.Loopback {
		return "over loopback, so without network latency"
	}
	return "over the network"
}

// lines returns the number of lines of r's backend.
func (r *Result) lines() int { return r.Code.Own + r.Code.Lua + r.Code.Shared }

// middle judges the claim that r lies between Redis and ZooKeeper.
func (c *comparison) middle(r *Result, of func(*Result) float64) (cell Cell) {
	redis, zk := c.results["redis"], c.results["zookeeper"]
	if redis == nil || zk == nil || of(redis) == 0 || of(zk) == 0 {
		cell.Verdict, cell.Reason = NotMeasured, "needs Redis and ZooKeeper in the same run"
		return cell
	}
	cell.Verdict, cell.Reason = Differs, "not between the other two: "
	switch v := of(r); {
	case near(v, of(zk)) || near(v, of(redis)):
		cell.Verdict, cell.Reason = Borderline, "too close to one of the other two: "
	case v > min(of(redis), of(zk)) && v < max(of(redis), of(zk)):
		cell.Verdict, cell.Reason = Reproduced, "between the other two: "
	}
	cell.Reason += fmt.Sprintf("Redis %s, etcd %s, ZooKeeper %s cycles/s", count(of(redis)), count(of(r)), count(of(zk)))
	return cell
}

// rank compares r's rank among Redis, etcd and ZooKeeper with the claimed rank.
func (c *comparison) rank(r *Result) Cell {
	want := []string{"redis", "etcd", "zookeeper"}
	order := slices.Clone(want)
	speed := func(b string) float64 {
		if res := c.results[b]; res != nil {
			return res.Many.Value.CyclesPerSecond
		}
		return 0
	}
	for _, b := range want {
		if speed(b) == 0 {
			return Cell{Verdict: NotMeasured, Reason: "needs Redis, etcd and ZooKeeper in the same run"}
		}
	}
	slices.SortStableFunc(order, func(a, b string) int { return cmp.Compare(speed(b), speed(a)) })
	at := slices.Index(order, r.Backend)
	cell := Cell{Figure: []string{"first", "second", "third"}[at], Verdict: Differs}
	if want[at] == r.Backend {
		cell.Verdict = Reproduced
	}
	for _, b := range want {
		if b != r.Backend && near(speed(r.Backend), speed(b)) {
			cell.Verdict = Borderline
		}
	}
	for i, b := range order {
		order[i] = fmt.Sprintf("%s %s", title(b), count(speed(b)))
	}
	cell.Reason = strings.Join(order, " > ") + " cycles/s"
	return cell
}

// dur formats a duration with two or three significant digits.
func dur(d time.Duration) string {
	ms := float64(d) / float64(time.Millisecond)
	switch {
	case ms < 0.01:
		return fmt.Sprintf("%.2g µs", ms*1000)
	case ms < 1:
		return fmt.Sprintf("%.0f µs", ms*1000)
	case ms < 10:
		return fmt.Sprintf("%.2f ms", ms)
	case ms < 100:
		return fmt.Sprintf("%.1f ms", ms)
	case ms < 1000:
		return fmt.Sprintf("%.0f ms", ms)
	}
	return fmt.Sprintf("%.2f s", ms/1000)
}

// count formats a number with three significant digits and thousands separators.
func count(v float64) string {
	if v < 100 {
		return fmt.Sprintf("%.3g", v)
	}
	step := math.Pow(10, math.Floor(math.Log10(v))-2)
	return thousands(int(math.Round(v/step) * step))
}

func thousands(n int) string {
	s := strconv.Itoa(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

func percent(v float64) string {
	if v > 0 && v < 0.001 {
		return "<0.1 %"
	}
	return fmt.Sprintf("%.1f %%", 100*v)
}

// chapter names the source of the claims. It is the first line of each report.
const chapter = `Claims of "Chapter 11: Distributed locks, with the Redlock debate", measured`
