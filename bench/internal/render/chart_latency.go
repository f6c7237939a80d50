package render

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/render/chart"
	"example.com/distlock/bench/internal/results"
)

// medianFigure shows distlock's median time to lock, near the servers and at a distance.
func (r view) medianFigure() chartFigure {
	f := chartFigure{
		Title:   "Time to lock",
		Caption: "Lower is better. It is distlock's median for a free lock under a light load.",
		Columns: []string{"median"},
	}
	add := func(g *chart.Group, l chartLock, name string, o results.Outcome[results.Latency]) {
		reading := l.medianReading(o, 0)
		if reading.whyNot != "" {
			f.omit(name, reading.whyNot)
			return
		}
		g.Rows = append(g.Rows, chart.Row{Style: l.style(), Label: l.name(), Stack: []float64{reading.point.Y}, Value: format.Millis(o.Value.Acquire.P50) + " ms"})
		f.Values = append(f.Values, chartValues{name, []string{reading.text}})
	}
	direct, near := chart.Group{Heading: "no network delay added"}, chart.Group{Heading: "1 ms added to each round trip"}
	for _, l := range r.chartLocks() {
		if !l.plain {
			add(&direct, l, l.name(), l.latency.Direct)
			add(&near, l, l.name()+" at +1 ms", l.latency.Near)
		}
	}
	f.Chart = chart.Rows{X: chartTimeAxis("median time to lock", false), Groups: []chart.Group{direct, near}}
	return f
}

// percentileFigure shows the percentiles of the time to lock. There are too few samples for p99.9.
func (r view) percentileFigure() (chartFigure, chart.Lines) {
	names := []string{"p50", "p90", "p99", "max"}
	f := chartFigure{
		Title:   "Percentiles of the time to lock",
		Caption: "Lower is better; a line that climbs steeply means that a few calls take much longer than most.",
		Columns: names,
	}
	c := chart.Lines{
		X: chart.Axis{Name: "percentile", Ticks: []float64{0, 1, 2, 3}, Format: func(i float64) string { return names[int(i)] }},
		Y: chartTimeAxis("time to lock (log scale)", true),
	}
	var samples, rates []float64
	for _, l := range r.chartLocks() {
		q := l.latency.Direct.Value.Acquire
		readings := []chartReading{l.medianReading(l.latency.Direct, 0)}
		for i, d := range []time.Duration{q.P90, q.P99, q.Max} {
			readings = append(readings, l.latencyReading(l.latency.Direct, float64(i+1), d))
		}
		if readings[0].whyNot == "" {
			samples, rates = append(samples, float64(q.Count)), append(rates, l.latency.Direct.Value.Rate)
		}
		f.addLine(&c, l, readings)
	}
	if len(samples) > 0 {
		f.Notes = append(f.Notes, fmt.Sprintf("Each line summarizes %s calls, at %s per second. With so few, p99 and max vary from run to run.",
			chartRange(samples), chartRange(rates)))
	}
	f.Chart = c
	return f, c
}

// chartRange formats the least and the greatest of some counts.
func chartRange(counts []float64) string {
	return strings.Join(slices.Compact([]string{format.Count(slices.Min(counts)), format.Count(slices.Max(counts))}), " to ")
}

// roundTripFigure shows the median time to lock against the time that was added to each round trip.
func (r view) roundTripFigure() (chartFigure, chart.Lines) {
	f := chartFigure{
		Title:   "Time to lock against round trip",
		Caption: "Lower is better; the steeper a line, the more round trips a lock needs, and the more a slow network costs. Whiskers span the medians of the rounds.",
		Columns: []string{"+0 ms", "+1 ms", "+5 ms"},
	}
	c := chart.Lines{X: chartTimeAxis("time added to each round trip", false), Y: chartTimeAxis("median time to lock", false)}
	c.X.Ticks = chartTimes(time.Nanosecond, 0, time.Millisecond, 5*time.Millisecond)
	var members []string
	delayed := false
	for _, l := range r.chartLocks() {
		var readings []chartReading
		for i, o := range []results.Outcome[results.Latency]{l.latency.Direct, l.latency.Near, l.latency.Far} {
			reading := l.medianReading(o, c.X.Ticks[i])
			if i > 0 && reading.whyNot == "" {
				delayed = true
				if name := l.result.Column(); o.Value.Members && !slices.Contains(members, name) {
					members = append(members, name)
				}
			}
			readings = append(readings, reading)
		}
		f.addLine(&c, l, readings)
	}
	if delayed {
		note := "Proxies add the time between clients and servers"
		if len(members) > 0 {
			note += ", and also between the servers of " + strings.Join(members, " and ")
		}
		f.Notes = append(f.Notes, note+". The points at 0 were measured without proxies.")
	}
	f.Chart = c
	return f, c
}

// medianReading returns the point for the median of o, with the spread of its rounds.
func (l chartLock) medianReading(o results.Outcome[results.Latency], x float64) chartReading {
	reading := l.latencyReading(o, x, o.Value.Acquire.P50)
	if reading.whyNot == "" {
		reading.point.Spread = chartTimes(time.Nanosecond, o.Value.Medians...)
		reading.text += format.Spread(o.Value.Medians)
	}
	return reading
}

// latencyReading returns the point for d, which is a percentile of o.
func (l chartLock) latencyReading(o results.Outcome[results.Latency], x float64, d time.Duration) chartReading {
	if why := whyNotDrawn(l.result, o, nil); why != "" {
		return chartReading{whyNot: why}
	}
	if o.Value.Acquire.Count == 0 {
		return chartReading{whyNot: chartNoSamples}
	}
	return chartReading{point: chart.Point{X: x, Y: float64(d)}, text: format.Duration(d)}
}
