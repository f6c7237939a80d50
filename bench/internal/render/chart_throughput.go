package render

import (
	"cmp"
	"fmt"
	"strconv"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/render/chart"
	"example.com/distlock/bench/internal/results"
)

// fleetFigure shows the locks per second of a fleet.
func (r view) fleetFigure() chartFigure {
	f := chartFigure{
		Title:   "Throughput of a fleet",
		Caption: "Higher is better. Many clients use distlock, with a new name for each lock.",
		Columns: []string{"locks per second"},
	}
	groups := map[string]*chart.Group{
		results.InMemory: {Heading: "nothing written to disk"}, results.OnDisk: {Heading: "each lock synced to disk (fsync)"}, "": {},
	}
	add := func(res *results.Result, durability, name string, o results.Outcome[results.Load]) {
		if why := whyNotDrawn(res, o, o.Value.Violations); why != "" {
			f.omit(name, why)
			return
		}
		g, rate := cmp.Or(groups[durability], groups[""]), o.Value.CyclesPerSecond
		g.Rows = append(g.Rows, chart.Row{Style: r.chartStyle(res), Label: res.Column(), Stack: []float64{rate}, Value: format.Rate(o.Value)})
		f.Values = append(f.Values, chartValues{name, []string{format.Rate(o.Value)}})
	}
	for _, res := range r.Results {
		add(res, res.Durability, res.Column(), res.Fleet)
		if res.Durability == results.InMemory {
			add(res, results.OnDisk, res.Column()+" with fsync", res.FleetFsync)
		}
	}
	f.Chart = chart.Rows{
		X:      chart.Axis{Name: "locks per second", Format: chartCount},
		Groups: []chart.Group{*groups[""], *groups[results.InMemory], *groups[results.OnDisk]},
	}
	return f
}

// throughputFigure shows the locks per second of one client against the number of its callers.
func (r view) throughputFigure() (chartFigure, chart.Lines) {
	f := chartFigure{
		Title:   "Throughput of one client",
		Caption: "Higher is better. Solid lines are distlock, dashed ones the plain recipe. A line that flattens gains nothing from more callers, and whiskers span the slowest and the fastest round.",
	}
	c := chart.Lines{
		X: chart.Axis{Name: "callers, each with its own lock (log scale)", Log: true, Format: format.Count},
		Y: chart.Axis{Name: "locks per second (log scale)", Log: true, Format: chartCount},
	}
	locks := r.chartLocks()
	for i, callers := range []int{1, 8, 64, 256} { // only for loads that did not run
		for _, l := range locks {
			if n := l.loads[i].Value.Contenders; n > 0 {
				callers = n
			}
		}
		c.X.Ticks = append(c.X.Ticks, float64(callers))
		if callers == 1 {
			f.Columns = append(f.Columns, "1 caller")
		} else {
			f.Columns = append(f.Columns, strconv.Itoa(callers)+" callers")
		}
	}
	for _, l := range locks {
		readings := make([]chartReading, len(l.loads))
		for i, o := range l.loads {
			v := o.Value
			if readings[i].whyNot = whyNotDrawn(l.result, o, v.Violations); readings[i].whyNot == "" {
				readings[i].point = chart.Point{X: float64(v.Contenders), Y: v.CyclesPerSecond, Spread: v.Rates}
				readings[i].text = format.Rate(v)
			}
		}
		f.addLine(&c, l, readings)
	}
	f.Chart = c
	return f, c
}

// chartCount is like format.Count, but abbreviates millions, which are too wide for an axis.
func chartCount(v float64) string {
	if v >= 1e6 {
		return fmt.Sprintf("%g M", v/1e6)
	}
	return format.Count(v)
}
