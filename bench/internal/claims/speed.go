package claims

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// headline returns the fleet, or one busy client if the run had no fleet.
func headline(r *results.Result) (plain, library results.Outcome[results.Load]) {
	if r.Fleet.Ran {
		return r.Plain.Fleet, r.Fleet
	}
	return results.Peak(r.Plain.ByCallers()), r.Fleet.Or(results.Peak(r.ByCallers()))
}

// throughput returns a function that describes a load of r.
func (c *comparison) throughput(r *results.Result) func(results.Load) string {
	return func(l results.Load) string {
		var details []string
		if l.Lockers == 1 {
			details = append(details, fmt.Sprintf("%d callers", l.Contenders))
		}
		switch limit := bound(l.Cores, r.Backend, c.cores); {
		case (limit == clientCPU || limit == serverCPU) && l.Cores.Servers > 0 && saturated(l.Cores, c.cores):
			// If both use about half, the larger one changes from run to run.
			details = append(details, "bound by CPU", fmt.Sprintf("clients use %.0f %% of the CPU time", 100*l.Cores.Client/(l.Cores.Client+l.Cores.Servers)))
		case limit != "":
			details = append(details, "bound by "+limit)
		}
		return format.WithDetails(format.LocksPerSecond(l), details...)
	}
}

// speedLoads are the loads of the plain recipes by which claims on speed are judged.
var speedLoads = []struct {
	name string
	of   func(results.Plain) results.Outcome[results.Load]
}{
	{"fleet", func(p results.Plain) results.Outcome[results.Load] { return p.Fleet }},
	{"one busy client", func(p results.Plain) results.Outcome[results.Load] { return results.Peak(p.ByCallers()) }},
	{"a single caller", func(p results.Plain) results.Outcome[results.Load] { return p.Alone }},
}

// rates has the result of each backend under one load.
type rates map[string]results.Load

// byLoad judges a claim about r under each of speedLoads that has a figure for all of backends. judge
// returns a verdict and what it has found.
func (c *comparison) byLoad(r *results.Result, backends []string, judge func(rates) (results.Verdict, string)) results.Cell {
	if r.Given() {
		return unknownMachines
	}
	var verdicts []results.Verdict
	var findings []string
	for _, load := range speedLoads {
		measured := rates{}
		for _, b := range backends {
			if res := c.results[b]; res != nil && results.Valid(load.of(res.Plain)) {
				measured[b] = load.of(res.Plain).Value
			}
		}
		if len(measured) == len(backends) {
			verdict, found := judge(measured)
			verdicts, findings = append(verdicts, verdict), append(findings, load.name+": "+found)
		}
	}
	if len(verdicts) == 0 {
		return results.Cell{Verdict: results.NotMeasured, Reason: "needs the backends " + list(backends) + " in the same run"}
	}
	for _, b := range backends {
		if judgedAtClientLimit(c.results[b], c.cores) {
			findings = append(findings, "the fleet's rate on "+results.Title(b)+" is bound by the clients' CPU, so the server can do more")
		}
		if w := c.results[b].Warmup; w.Ran && !w.Value.Steady {
			verdicts, findings = append(verdicts, results.Borderline), append(findings, results.Title(b)+" was not warmed up")
		}
	}
	return results.Cell{Verdict: overall(verdicts...), Reason: "with the plain recipes, " + strings.Join(findings, "; ")}
}

// judgeThroughput judges the ratio of the claimed rates. The rates themselves say more about the
// machine than about the servers, and the textbook does not name its machines.
func (c *comparison) judgeThroughput(r *results.Result) results.Cell {
	switch r.Backend {
	case "redis", "zookeeper":
		return c.byLoad(r, []string{"redis", "zookeeper"}, func(of rates) (results.Verdict, string) {
			ratio := of["redis"].CyclesPerSecond / of["zookeeper"].CyclesPerSecond
			verdict, _ := span{10, infinity}.judge(ratio)
			return verdict, fmt.Sprintf("Redis has %s times the rate of ZooKeeper", factor(ratio))
		})
	case "etcd":
		return c.rank(r)
	}
	return results.Cell{}
}

// rank compares r's rank among Redis, etcd and ZooKeeper with the claimed one.
func (c *comparison) rank(r *results.Result) results.Cell {
	var ranks []string
	cell := c.byLoad(r, claimed, func(of rates) (results.Verdict, string) {
		rate := func(backend string) float64 { return of[backend].CyclesPerSecond }
		order := slices.SortedStableFunc(slices.Values(claimed), func(a, b string) int { return cmp.Compare(rate(b), rate(a)) })
		at := slices.Index(order, r.Backend)
		ranks = append(ranks, []string{"first", "second", "third"}[at])
		tie := slices.ContainsFunc(order, func(b string) bool {
			return b != r.Backend && near(max(rate(b), rate(r.Backend)), min(rate(b), rate(r.Backend)))
		})
		for i, b := range order {
			order[i] = results.Title(b) + " " + format.Rate(of[b])
		}
		return verdictOn(claimed[at] == r.Backend, tie), strings.Join(order, " > ") + " locks/s"
	})
	cell.Figure = strings.Join(ranks, " / ")
	return cell
}

// judgedAtClientLimit reports whether the verdicts on r's speed rest on a fleet that the clients' CPU limits.
func judgedAtClientLimit(r *results.Result, cores int) bool {
	return slices.Contains(claimed, r.Backend) && !r.Given() && results.Valid(r.Plain.Fleet) &&
		bound(r.Plain.Fleet.Value.Cores, r.Backend, cores) == clientCPU
}

// Two of the results of bound.
const (
	clientCPU = "client CPU"
	serverCPU = "server CPU"
)

// saturated reports whether the machine is short of CPU. Even then, clients and servers that wait for
// each other leave up to a fifth of it idle, so the limit keeps its distance from that.
func saturated(c results.Cores, cores int) bool { return c.Idle <= float64(cores)/3 }

// bound names what limits a load on a machine with the given number of cores. It returns "" if
// the measurements do not tell.
func bound(c results.Cores, backend string, cores int) string {
	const full = 0.75 // a resource that is this busy has a queue
	used := c.Client + c.Servers
	busy := saturated(c, cores)
	switch {
	case c.Client == 0:
		return ""
	case c.Client >= full*float64(cores):
		return clientCPU
	case c.Servers == 0, busy && used < float64(cores)/2: // the rest may be a port forwarder, or other programs
		return ""
	case busy && c.Client > c.Servers:
		return clientCPU
	case busy, results.OnRedis(backend) && c.Busiest >= full: // Redis runs commands on one core
		return serverCPU
	case !results.OnRedis(backend) && c.Disk >= c.Idle/3:
		return "disk"
	}
	return "round trips"
}
