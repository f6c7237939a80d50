package render

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"example.com/distlock/bench/internal/render/chart"
	"example.com/distlock/bench/internal/results"
)

// A chartFigure is a chart with its texts.
type chartFigure struct {
	Title   string
	Caption string // how to read the chart
	Chart   chart.Chart

	// The drawn values as a table, for screen readers and for quoting.
	Columns []string
	Values  []chartValues

	Notes   []string
	Missing []chartGap
}

// chartValues is a row of a figure's table.
type chartValues struct {
	Label string
	Cells []string
}

// chartNoValue marks a cell without a value.
const chartNoValue = "–"

// A chartGap lists what a figure leaves out for one reason.
type chartGap struct {
	What []string
	Why  string
}

// omit records that what is not drawn.
func (f *chartFigure) omit(what, why string) {
	i := slices.IndexFunc(f.Missing, func(g chartGap) bool { return g.Why == why })
	if i < 0 {
		i, f.Missing = len(f.Missing), append(f.Missing, chartGap{Why: why})
	}
	if !slices.Contains(f.Missing[i].What, what) {
		f.Missing[i].What = append(f.Missing[i].What, what)
	}
}

// Reasons why a measured value is not drawn.
const (
	chartNoSamples = "no samples"
	chartZero      = "a logarithmic axis cannot show 0"
)

// whyNotDrawn returns why o must not be drawn, or "". violations are those of o's value.
func whyNotDrawn[T any](r *results.Result, o results.Outcome[T], violations []string) string {
	switch {
	case len(violations) > 0:
		return "invalid, because of a violation: " + violations[0]
	case o.Ran:
		return ""
	}
	return cmp.Or(o.Failure, o.Skipped, r.Failure, r.Missing, "not measured in this run")
}

var chartColors = map[string]chart.Color{
	"redis": chart.Vermillion, "redlock": chart.Purple, "zookeeper": chart.Green, "etcd": chart.Blue,
}

// chartStyle returns the style of a column. The first column of a backend has that backend's color. The
// others, and those of registered backends, take spare ones.
func (r view) chartStyle(column *results.Result) chart.Style {
	spare := []chart.Color{chart.Black, chart.Orange, chart.Gray, chart.Purple, chart.Green, chart.Blue, chart.Vermillion}
	spare = slices.DeleteFunc(spare, func(c chart.Color) bool {
		return slices.ContainsFunc(r.Results, func(res *results.Result) bool {
			return !results.Registered(res.Backend) && chartColors[res.Backend] == c
		})
	})
	seen := map[string]bool{}
	for _, res := range r.Results {
		color := chartColors[res.Backend]
		if (seen[res.Backend] || results.Registered(res.Backend)) && len(spare) > 0 {
			color, spare = spare[0], spare[1:]
		}
		if seen[res.Backend] = true; res == column {
			return chart.Style{Color: color}
		}
	}
	return chart.Style{}
}

// A chartLock is a backend with one of the two locks that are measured on it: this library's,
// or the plain recipe.
type chartLock struct {
	result  *results.Result
	color   chart.Color
	plain   bool
	loads   [4]results.Outcome[results.Load] // by the number of callers
	hot     results.Outcome[results.Load]
	latency results.Latencies
}

// chartLocksOf returns the locks of a backend.
func (r view) chartLocksOf(res *results.Result) []chartLock {
	color := r.chartStyle(res).Color
	locks := []chartLock{{res, color, false, [...]results.Outcome[results.Load]{res.Alone, res.Few, res.Many, res.Most}, res.Contended(), res.Latency}}
	if p := res.Plain; results.HasPlain(res.Backend) {
		locks = append(locks, chartLock{res, color, true, [...]results.Outcome[results.Load]{p.Alone, p.Few, p.Many, p.Most}, p.Contended(), p.Latency})
	}
	return locks
}

// chartLocks returns the locks of all backends.
func (r view) chartLocks() []chartLock {
	var all []chartLock
	for _, res := range r.Results {
		all = append(all, r.chartLocksOf(res)...)
	}
	return all
}

func (l chartLock) style() chart.Style {
	return chart.Style{Color: l.color, Hollow: l.plain}
}

// name names the backend and the lock.
func (l chartLock) name() string {
	if l.plain {
		return l.result.Column() + ", plain"
	}
	return l.result.Column()
}

// kind names the lock without its backend.
func (l chartLock) kind() string {
	if l.plain {
		return "plain recipe"
	}
	return "distlock"
}

// A chartReading is a point of a line, or the reason why there is none.
type chartReading struct {
	point  chart.Point
	text   string // the value in the table
	whyNot string
}

// addLine adds a line to c, and its values to f's table. It takes one reading for each column.
func (f *chartFigure) addLine(c *chart.Lines, l chartLock, readings []chartReading) {
	series, values := chart.Series{Style: l.style()}, chartValues{Label: l.name()}
	var gaps chartFigure
	for i, r := range readings {
		if r.whyNot == "" && !c.Y.Shows(r.point.Y) {
			r.whyNot = chartZero
		}
		if r.whyNot != "" {
			r.point.Gap = true
			gaps.omit(f.Columns[i], r.whyNot)
		}
		series.Points = append(series.Points, r.point)
		values.Cells = append(values.Cells, cmp.Or(r.text, chartNoValue))
	}
	for _, gap := range gaps.Missing {
		if len(gap.What) == len(readings) {
			f.omit(l.name(), gap.Why)
		} else {
			f.omit(fmt.Sprintf("%s (%s)", l.name(), strings.Join(gap.What, ", ")), gap.Why)
		}
	}
	c.Series, f.Values = append(c.Series, series), append(f.Values, values)
}

// chartKeys returns the legend for line charts.
func (r view) chartKeys(charts ...chart.Lines) []chart.Key {
	drawn := func(style chart.Style) bool {
		return slices.ContainsFunc(charts, func(c chart.Lines) bool {
			c.Series = slices.DeleteFunc(slices.Clone(c.Series), func(s chart.Series) bool { return s.Style != style })
			return !c.Empty()
		})
	}
	var keys []chart.Key
	plain := false
	for _, res := range r.Results {
		solid := r.chartStyle(res)
		dashed := drawn(chart.Style{Color: solid.Color, Hollow: true})
		if plain = plain || dashed; dashed || drawn(solid) {
			keys = append(keys, chart.Key{Style: solid, Label: res.Column()})
		}
	}
	if plain {
		keys = append(keys, chart.Key{Style: chart.Dashed, Label: "plain recipe"})
	}
	return keys
}

// chartTimeAxis returns an axis for values in nanoseconds.
func chartTimeAxis(name string, log bool) chart.Axis {
	return chart.Axis{Name: name, Log: log, Format: func(ns float64) string {
		if ns == 0 {
			return "0"
		}
		ns = math.Round(ns)
		size, symbol := 1.0, "ns"
		for _, next := range []string{"µs", "ms", "s"} {
			if ns >= size*1000 {
				size, symbol = size*1000, next
			}
		}
		return strconv.FormatFloat(ns/size, 'f', -1, 64) + " " + symbol
	}}
}

// chartTimes returns times as multiples of per.
func chartTimes(per time.Duration, times ...time.Duration) []float64 {
	values := make([]float64, len(times))
	for i, d := range times {
		values[i] = float64(d) / float64(per)
	}
	return values
}
