package render

import (
	"fmt"
	"strconv"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/render/chart"
)

// throughputFigure shows cycles per second against the number of callers.
func (r view) throughputFigure() (chartFigure, chart.Lines) {
	f := chartFigure{
		Title:   "Throughput against callers",
		Caption: "Higher is better; a line that flattens gains nothing from more callers, and whiskers span the slowest and the fastest round.",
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
