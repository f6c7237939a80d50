package render

import (
	"fmt"
	"slices"
	"time"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/render/chart"
	"example.com/distlock/bench/internal/results"
)

// recoveryFigures shows how long calls took after a server was killed, and after one was paused.
func (r view) recoveryFigures() []chartFigure {
	killed := chartFigure{
		Title:   "A server is killed",
		Caption: "Left is better; the marker is the slowest client, and the line reaches back to the fastest.",
	}
	paused := chartFigure{
		Title:   "A server is paused",
		Caption: "Left is better; the server is silent but its connections stay open, as if its machine had lost power.",
	}
	a := r.recoveryRows(&killed, func(res *results.Result) results.Outcome[results.Recovery] {
		if res.Servers == 1 && whyNotDrawn(res, res.Killed, res.Killed.Value.Violations) == "" {
			killed.Notes = append(killed.Notes, res.Column()+" has only one server, which was restarted at once.")
		}
		return res.Killed
	})
	b := r.recoveryRows(&paused, func(res *results.Result) results.Outcome[results.Recovery] {
		o := res.Silent
		if res.Servers == 1 && o.Skipped == "" { // report.json does not keep Skipped
			o.Skipped = "there is no second server to take over"
		}
		return o
	})
	chart.ShareAxis(&a, &b)
	killed.Chart, paused.Chart = a, b
	return []chartFigure{killed, paused}
}

// recoveryRows returns the chart for one kind of failure, and fills in the rest of f.
func (r view) recoveryRows(f *chartFigure, of func(*results.Result) results.Outcome[results.Recovery]) chart.Rows {
	f.Columns = []string{"renewal", "release", "hand-off", "new lock"}
	c := chart.Rows{X: chartTimeAxis("time since the failure (log scale)", true), Column: "slowest"}
	for _, call := range f.Columns {
		c.Groups = append(c.Groups, chart.Group{Heading: call})
	}
	for _, res := range r.Results {
		o, name := of(res), res.Column()
		if why := whyNoFault(res, o, o.Value.Violations); why != "" {
			f.omit(name, why)
			continue
		}
		v := o.Value
		if v.Lost > 0 {
			f.Notes = append(f.Notes, fmt.Sprintf("* %s lost %d of %d held locks. For those, renewal is the time until the holder was told.", name, v.Lost, len(v.Renewal)))
			name += "*"
		}
		values := chartValues{Label: name}
		for i, times := range [][]time.Duration{v.Renewal, v.Release, v.Handoff, v.Lock} {
			if len(times) == 0 {
				f.omit(fmt.Sprintf("%s (%s)", name, f.Columns[i]), chartNoSamples)
				values.Cells = append(values.Cells, chartNoValue)
				continue
			}
			slowest := slices.Max(times)
			if slowest <= 0 {
				f.omit(fmt.Sprintf("%s (%s)", name, f.Columns[i]), chartZero)
			}
			row := chart.Row{Style: r.chartStyle(res), Label: name, Value: format.Duration(slowest),
				Markers: []float64{float64(slowest)}, Thin: chartTimes(time.Nanosecond, times...)}
			c.Groups[i].Rows = append(c.Groups[i].Rows, row)
			values.Cells = append(values.Cells, row.Value)
		}
		f.Values = append(f.Values, values)
	}
	return c
}

// crashFigure shows how long the lock of a killed process stayed taken.
func (r view) crashFigure() chartFigure {
	f := chartFigure{
		Title:   "The holder is killed",
		Caption: "Each marker is one killed process, placed where a waiter got its lock; left is better.",
		Columns: []string{"shortest", "median", "longest", "TTL"},
	}
	var rows []chart.Row
	var ttls []time.Duration
	for _, res := range r.Results {
		v, name := res.Crash.Value, res.Column()
		why := whyNoFault(res, res.Crash, v.Violations)
		if why == "" && (len(v.Samples) == 0 || v.TTL <= 0) {
			why = chartNoSamples
		}
		if why != "" {
			f.omit(name, why)
			continue
		}
		ttls = append(ttls, v.TTL)
		rows = append(rows, chartSampleRow(r.chartStyle(res), name, v.Samples, v.TTL))
		f.Values = append(f.Values, chartValues{name, []string{
			format.Duration(slices.Min(v.Samples)), format.Duration(v.Median()), format.Duration(slices.Max(v.Samples)), format.Duration(v.TTL)}})
	}
	f.Chart = chartAgainstTTL("time since the kill", ttls, []chart.Group{{Rows: rows}})
	return f
}

// partitionFigure shows when holders that were cut off learned of it, and when their rivals got in.
func (r view) partitionFigure() chartFigure {
	f := chartFigure{
		Title:   "The holder is cut off from the servers",
		Caption: "A line joins the moment when a holder was told of the loss to the moment when its rival got the lock; the margin is the shortest such gap.",
		Columns: []string{"holder told, median", "rival in, median", "margin", "TTL"},
	}
	var groups []chart.Group
	var ttls []time.Duration
	for _, res := range r.Results {
		v, name := res.Partition.Value, res.Column()
		why := whyNoFault(res, res.Partition, v.Violations)
		if why == "" && (len(v.Told) == 0 || len(v.Told) != len(v.Rival) || v.TTL <= 0) {
			why = chartNoSamples
		}
		if why != "" {
			f.omit(name, why)
			continue
		}
		margin := -slices.Max(v.Overlaps())
		heading, cell := name+": margin "+format.Duration(margin), format.Duration(margin)
		if margin < 0 {
			heading, cell = name+": two holders for "+format.Duration(-margin), "−"+format.Duration(-margin)
		}
		filled := r.chartStyle(res)
		told := chartSampleRow(chart.Style{Color: filled.Color, Hollow: true}, "holder told", v.Told, v.TTL)
		rival := chartSampleRow(filled, "rival in", v.Rival, v.TTL)
		ttls = append(ttls, v.TTL)
		groups = append(groups, chart.Group{Heading: heading, Paired: true, Rows: []chart.Row{told, rival}})
		f.Values = append(f.Values, chartValues{name, []string{told.Value, rival.Value, cell, format.Duration(v.TTL)}})
	}
	f.Chart = chartAgainstTTL("time since the cut", ttls, groups)
	return f
}

// whyNoFault is whyNotDrawn for workloads that cause a fault.
func whyNoFault[T any](r *results.Result, o results.Outcome[T], violations []string) string {
	if r.Backend == "memory" && !o.Ran {
		return "it has no servers, and its locks end with the process"
	}
	return whyNotDrawn(r, o, violations)
}

func chartSampleRow(style chart.Style, label string, times []time.Duration, ttl time.Duration) chart.Row {
	return chart.Row{Style: style, Label: label, Value: format.Duration(results.Median(times)), Markers: chartTimes(ttl, times...)}
}

// chartAgainstTTL returns a chart for multiples of the TTL.
func chartAgainstTTL(name string, ttls []time.Duration, groups []chart.Group) chart.Rows {
	name += ", in TTLs"
	if ttls = slices.Compact(ttls); len(ttls) == 1 {
		name += " of " + fmt.Sprintf("%g s", ttls[0].Seconds())
	}
	label := func(v float64) string {
		if v == 1 {
			return "TTL"
		}
		return fmt.Sprintf("%.3g", v)
	}
	return chart.Rows{X: chart.Axis{Name: name, Format: label}, Rule: 1, Column: "median", Groups: groups}
}
