package bench

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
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
	Figure    string  `json:"figure,omitempty"` // the result; one line for each recipe if there are several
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
	howGiven  string // replaces how for the servers of Config.Servers
	claims    map[string]string
	cell      func(*Result, *comparison) Cell // compare sets Claim and Backend
}

// A comparison contains the results of all backends, for cells that compare them.
type comparison struct {
	results map[string]*Result // the first of each backend
	cores   int
}

func newComparison(results []*Result, cores int) *comparison {
	all := &comparison{results: map[string]*Result{}, cores: cores}
	for _, r := range results {
		all.results[r.Backend] = cmp.Or(all.results[r.Backend], r)
	}
	return all
}

// compare makes the rows of the comparison.
func compare(results []*Result, cores int) []Row {
	all := newComparison(results, cores)
	var rows []Row
	for _, d := range slices.Concat(textbookRows, impliedRows) {
		row := Row{Dimension: d.name, How: d.how}
		for _, r := range results {
			if r.given() {
				row.How = cmp.Or(d.howGiven, d.how)
			}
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

// valid reports whether a load has figures that may be shown.
func valid(o Outcome[Load]) bool { return o.Ran && len(o.Value.Violations) == 0 }

var noServer = Cell{Verdict: NotComparable, Reason: "it needs no server"}

// unknownMachines replaces the verdicts on speed for the servers of Config.Servers.
var unknownMachines = Cell{Verdict: NotComparable, Reason: "the figures depend on the machines, the network and the other load of these servers, which are unknown"}

// ofPlain is ofLoad for a load that needs a server.
func ofPlain(r *Result, o Outcome[Load], cell func(Load) Cell) Cell {
	if r.Backend == "memory" {
		return noServer
	}
	return ofLoad(r, o, cell)
}

// ofBoth returns a cell with the figures of the plain recipe and of the library. judge, which may be
// nil, gets the result of the plain recipe.
func ofBoth(r *Result, plain, library Outcome[Load], figure func(Load) string, judge func(Load) Cell) Cell {
	return ofLoad(r, library, func(l Load) Cell {
		var plainFigure string
		c := ofPlain(r, plain, func(p Load) Cell {
			if plainFigure = figure(p); judge == nil {
				return Cell{}
			}
			return judge(p)
		})
		c.Figure = both(plainFigure, figure(l))
		return c
	})
}

// both labels the figures of the plain recipe and of the library. The first may be missing.
func both(plain, library string) string {
	if plain == "" {
		return library
	}
	return "plain recipe: " + plain + "\ndistlock: " + library
}

func ofLoss(r *Result, cell func(Loss) Cell) Cell {
	if r.Backend == "memory" {
		return noServer
	}
	return outcome(r, r.Loss, func(l Loss) []string { return l.Violations }, cell)
}

func ofRecovery(r *Result, o Outcome[Recovery], cell func(Recovery) Cell) Cell {
	if r.Backend == "memory" {
		return noServer
	}
	return outcome(r, o, func(rec Recovery) []string { return rec.Violations }, cell)
}

func ofFailover(r *Result, cell func(Failover) Cell) Cell {
	return outcome(r, r.Failover, func(f Failover) []string { return f.Violations }, cell)
}

// lines returns the number of lines of r's backend.
func (r *Result) lines() int { return r.Code.Own + r.Code.Lua + r.Code.Shared }

// speed returns the highest cycles/s of a backend's plain recipe. It returns 0 if there is
// none that can be compared.
func (c *comparison) speed(backend string) float64 {
	if r := c.results[backend]; r != nil && !r.given() && valid(peak(r.Plain.byCallers())) {
		return peak(r.Plain.byCallers()).Value.CyclesPerSecond
	}
	return 0
}

// middle judges the claim that r lies between Redis and ZooKeeper.
func (c *comparison) middle(r *Result) (cell Cell) {
	redis, zk := c.speed("redis"), c.speed("zookeeper")
	if redis == 0 || zk == 0 {
		cell.Verdict, cell.Reason = NotComparable, "needs Redis and ZooKeeper in the same run"
		return cell
	}
	cell.Verdict, cell.Reason = Differs, "not between the other two: "
	switch v := c.speed(r.Backend); {
	case near(v, zk) || near(v, redis):
		cell.Verdict, cell.Reason = Borderline, "too close to one of the other two: "
	case v > min(redis, zk) && v < max(redis, zk):
		cell.Verdict, cell.Reason = Reproduced, "between the other two: "
	}
	cell.Reason += fmt.Sprintf("Redis %s, etcd %s, ZooKeeper %s cycles/s with the plain recipes", count(redis), count(c.speed(r.Backend)), count(zk))
	return cell
}

// rank compares r's rank among Redis, etcd and ZooKeeper with the claimed rank.
func (c *comparison) rank(r *Result) Cell {
	if r.given() {
		return unknownMachines
	}
	want := []string{"redis", "etcd", "zookeeper"}
	order := slices.Clone(want)
	speed := c.speed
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
