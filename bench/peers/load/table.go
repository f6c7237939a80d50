package main

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"example.com/distlock/bench/internal/markdown"
	"example.com/distlock/bench/internal/results"
)

// A unit follows a number.
type unit string

const (
	percent unit = " %"
	times   unit = "×"
)

// A goal is a limit for one quantity under one load. It identifies a line of the table.
type goal struct {
	load, quantity string
	limit          float64
	unit           unit
	upper          bool // limit is a maximum
}

func atLeastPercent(load, quantity string, limit float64) goal {
	return goal{load, quantity, limit, percent, false}
}

func atMost(load, quantity string, limit float64, u unit) goal {
	return goal{load, quantity, limit, u, true}
}

func (g goal) String() string {
	if g.upper {
		return "≤ " + g.format(g.limit)
	}
	return "≥ " + g.format(g.limit)
}

// format rounds v to the worse side, so that a miss never looks like the limit.
func (g goal) format(v float64) string {
	round := math.Floor
	if g.upper {
		round = math.Ceil
	}
	return strconv.FormatFloat(round(10*v)/10, 'f', -1, 64) + string(g.unit)
}

// A figure is the result of one backend for a goal.
type figure struct {
	goal   goal
	value  float64
	detail string // follows the value in the table
	cause  string // the error of one call, to explain a miss
}

func (f figure) met() bool {
	if f.goal.upper {
		return f.value <= f.goal.limit
	}
	return f.value >= f.goal.limit
}

type column struct {
	backend string
	figures []figure
}

func (c column) cell(g goal) string {
	i := slices.IndexFunc(c.figures, func(f figure) bool { return f.goal == g })
	if i < 0 {
		return "–"
	}
	f := c.figures[i]
	s := g.format(f.value)
	if f.detail != "" {
		s += " (" + f.detail + ")"
	}
	if !f.met() {
		s += " **missed**"
	}
	return s
}

type table []column

func (t table) print() {
	if len(t) > 0 {
		fmt.Println(t.markdown())
	}
}

func (t table) markdown() string {
	header := []string{"load", "result", "goal"}
	var goals []goal
	for _, c := range t {
		header = append(header, results.Title(c.backend))
		for _, f := range c.figures {
			if !slices.Contains(goals, f.goal) {
				goals = append(goals, f.goal)
			}
		}
	}
	lines := [][]string{header}
	for _, g := range goals {
		cells := []string{g.load, g.quantity, g.String()}
		for _, c := range t {
			cells = append(cells, c.cell(g))
		}
		lines = append(lines, cells)
	}
	return markdown.Table(lines)
}

// misses returns an error that lists the missed goals, or nil.
func (t table) misses() (all error) {
	for _, c := range t {
		for _, f := range c.figures {
			if f.met() {
				continue
			}
			err := fmt.Errorf("%s, %s: %s: got %s, want %v", c.backend, f.goal.load, f.goal.quantity, f.goal.format(f.value), f.goal)
			if f.cause != "" {
				err = fmt.Errorf("%w\n\tfor example: %.300s", err, f.cause)
			}
			all = errors.Join(all, err)
		}
	}
	return all
}
