package claims

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// claimed lists the backends that the textbook compares, the fastest first.
var claimed = []string{"redis", "etcd", "zookeeper"}

// NoClaim is the reason of a cell about which the textbook says nothing.
const NoClaim = "the textbook makes no claim here"

// A dimension defines a row of the comparison.
type dimension struct {
	name     string
	how      string // says in one line what the figures are
	details  string // whole sentences about the method
	howGiven string // replaces how for the servers of Config.Servers
	claims   map[string]string
	instead  map[string]string                               // says what was found, if the claim about a backend does not hold
	cell     func(*results.Result, *comparison) results.Cell // Compare sets Claim and Backend
}

var dimensions = slices.Concat(textbookRows, impliedRows)

// A comparison contains the results of all backends, for cells that compare them.
type comparison struct {
	results map[string]*results.Result // the first of each backend
	cores   int
}

func newComparison(columns []*results.Result, cores int) *comparison {
	all := &comparison{results: map[string]*results.Result{}, cores: cores}
	for _, r := range columns {
		all.results[r.Backend] = cmp.Or(all.results[r.Backend], r)
	}
	return all
}

// Compare makes the rows of the comparison.
func Compare(columns []*results.Result, cores int) []results.Row {
	all := newComparison(columns, cores)
	var rows []results.Row
	for _, d := range dimensions {
		row := results.Row{Dimension: d.name, How: d.how}
		for _, r := range columns {
			if r.Given() {
				row.How = cmp.Or(d.howGiven, d.how)
			}
			c := d.cell(r, all)
			c.Backend, c.Claim = r.Backend, d.claims[r.Backend]
			if c.Claim == "" && (c.Verdict == "" || marks[c.Verdict] != "") {
				c.Verdict, c.Direction, c.Reason = results.NotComparable, "", NoClaim
			}
			row.Claimed = row.Claimed || c.Claim != ""
			row.Cells = append(row.Cells, c)
		}
		row.How = format.WithDetails(row.How, d.details, sayOnce(row.Cells))
		rows = append(rows, row)
	}
	return rows
}

// sayOnce removes the details that all cells have, and returns them as a sentence.
func sayOnce(cells []results.Cell) string {
	if len(cells) < 2 {
		return ""
	}
	figures := make([]*string, len(cells))
	for i := range cells {
		figures[i] = &cells[i].Figure
	}
	if common := format.TakeCommonDetails(figures...); len(common) > 0 {
		return "In every column: " + strings.Join(common, "; ") + "."
	}
	return ""
}

// outcome returns the cell for a result, or a cell that says why there is none. A violation
// invalidates the result: a lock without mutual exclusion is fast.
func outcome[T any](r *results.Result, o results.Outcome[T], violations func(T) []string, cell func(T) results.Cell) results.Cell {
	if violations != nil {
		if vs := violations(o.Value); len(vs) > 0 {
			return results.Cell{Figure: "invalid", Verdict: results.Violated, Reason: vs[0]}
		}
	}
	if o.Ran {
		return cell(o.Value)
	}
	return results.Cell{Verdict: results.NotMeasured, Reason: cmp.Or(o.Failure, o.Skipped, r.Failure, r.Missing, "not selected for this run")}
}

func ofLoad(r *results.Result, o results.Outcome[results.Load], cell func(results.Load) results.Cell) results.Cell {
	return outcome(r, o, func(l results.Load) []string { return l.Violations }, func(l results.Load) results.Cell {
		c := cell(l)
		if l.Lost > 0 {
			c.Figure = fmt.Sprintf("%d locks lost while held\n%s", l.Lost, c.Figure)
		}
		if l.Repeated > 0 {
			c.Figure = format.WithDetails(c.Figure, fmt.Sprintf("%d calls of Unlock repeated", l.Repeated))
		}
		return c
	})
}

var noServer = results.Cell{Verdict: results.NotComparable, Reason: "it needs no server"}

// unknownMachines replaces the verdicts on speed for the servers of Config.Servers.
var unknownMachines = results.Cell{Verdict: results.NotComparable, Reason: "the figures depend on the machines, the network and the other load of these servers, which are unknown"}

// ofPlain is ofLoad for a load that needs a plain recipe.
func ofPlain(r *results.Result, o results.Outcome[results.Load], cell func(results.Load) results.Cell) results.Cell {
	if !results.HasPlain(r.Backend) {
		return results.Cell{Verdict: results.NotComparable, Reason: "the benchmark has no plain recipe for this backend"}
	}
	return ofLoad(r, o, cell)
}

// ofBoth returns a cell with the figures of the plain recipe and of the library. judge, which may be
// nil, gets the result of the plain recipe.
func ofBoth(r *results.Result, plain, library results.Outcome[results.Load], figure func(results.Load) string, judge func(results.Load) results.Cell) results.Cell {
	return ofLoad(r, library, func(l results.Load) results.Cell {
		if !results.HasPlain(r.Backend) {
			return results.Cell{Figure: figure(l)}
		}
		var plainFigure string
		c := ofPlain(r, plain, func(p results.Load) results.Cell {
			if plainFigure = figure(p); judge == nil {
				return results.Cell{}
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
	common := format.TakeCommonDetails(&plain, &library)
	library, libraryDetails := labeled("distlock: ", library)
	plain, plainDetails := labeled("plain recipe: ", plain)
	return format.WithDetails(library+"\n"+plain, slices.Concat(common, libraryDetails, plainDetails)...)
}

// labeled puts label before a figure, and before each of its details.
func labeled(label, figure string) (brief string, details []string) {
	brief, details = format.SplitDetails(figure)
	for i := range details {
		details[i] = label + details[i]
	}
	return label + brief, details
}

func ofLoss(r *results.Result, cell func(results.Loss) results.Cell) results.Cell {
	if r.Backend == "memory" {
		return noServer
	}
	return outcome(r, r.Loss, func(l results.Loss) []string { return l.Violations }, cell)
}

func ofRecovery(r *results.Result, o results.Outcome[results.Recovery], cell func(results.Recovery) results.Cell) results.Cell {
	if r.Backend == "memory" {
		return noServer
	}
	return outcome(r, o, func(rec results.Recovery) []string { return rec.Violations }, cell)
}

func ofFailover(r *results.Result, o results.Outcome[results.Failover], cell func(results.Failover) results.Cell) results.Cell {
	return outcome(r, o, func(f results.Failover) []string { return f.Violations }, cell)
}
