package render

import (
	"fmt"
	"strconv"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/render/chart"
	"example.com/distlock/bench/internal/results"
)

// fleetFigure shows the cycles per second of a fleet.
func (r view) fleetFigure() chartFigure {
	f := chartFigure{
		Title:   "Throughput of a fleet",
		Caption: "Higher is better. Many clients take a new name in each cycle. With fsync, the servers write each lock to disk.",
		Columns: []string{"cycles per second"},
	}
	var group chart.Group
	add := func(res *results.Result, fsync bool, o results.Outcome[results.Load]) {
		label := res.Column()
		if fsync {
			label += ", fsync"
		}
		if why := whyNotDrawn(res, o, o.Value.Violations); why != "" {
			f.omit(label, why)
			return
		}
		rate := o.Value.CyclesPerSecond
		group.Rows = append(group.Rows, chart.Row{Style: r.chartStyle(res), Label: label, Stack: []float64{rate}, Value: format.Count(rate)})
		f.Values = append(f.Values, chartValues{label, []string{format.Rate(o.Value)}})
	}
	for _, res := range r.Results {
		add(res, res.Durability == results.OnDisk, res.Fleet)
		if res.Durability == results.InMemory {
			add(res, true, res.FleetFsync)
		}
	}
	f.Chart = chart.Rows{X: chart.Axis{Name: "cycles per second", Format: chartCount}, Groups: []chart.Group{group}}
	return f
}

// throughputFigure shows the cycles per second of one client against the number of its callers.
func (r view) throughputFigure() (chartFigure, chart.Lines) {
	f := chartFigure{
		Title:   "Throughput of one client",
		Caption: "Higher is better. Solid lines are distlock, dashed ones the plain recipe. A line that flattens gains nothing from more callers, and whiskers span the slowest and the fastest round.",
	}
	c := chart.Lines{
		X: chart.Axis{Name: "callers, each with its own lock (log scale)", Log: true, Format: format.Count},
		Y: chart.Axis{Name: "cycles per second (log scale)", Log: true, Format: chartCount},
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
				readings[i].text = format.Count(v.CyclesPerSecond)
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
