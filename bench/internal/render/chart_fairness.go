package render

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/render/chart"
	"example.com/distlock/bench/internal/results"
)

// shareFigure shows how the grants of one contended lock were divided among the clients.
func (r view) shareFigure() chartFigure {
	f := chartFigure{
		Title:   "Each client's share of the lock",
		Caption: "Each piece of a bar is one client; even with equal pieces, many grants out of turn mean that clients are not served in order.",
		Columns: []string{"smallest share", "largest share", "out of turn", "grants per second"},
	}
	c := chart.Rows{Column: "out of turn", X: chart.Axis{
		Name: "share of all grants", Ticks: []float64{0, 0.5, 1},
		Format: func(v float64) string { return fmt.Sprintf("%.0f %%", 100*v) },
	}}
	c.Groups = r.contendedRows(&f, func(l results.Load) (chart.Row, []string) {
		var total int64
		for _, n := range l.Shares {
			total += n
		}
		if total == 0 {
			return chart.Row{}, nil
		}
		var shares []float64
		for _, n := range l.Shares {
			shares = append(shares, float64(n)/float64(total))
		}
		slices.SortFunc(shares, func(a, b float64) int { return cmp.Compare(b, a) })
		return chart.Row{Stack: shares, Value: format.Percent(l.OutOfTurn)},
			[]string{format.Percent(slices.Min(shares)), format.Percent(slices.Max(shares)), format.Percent(l.OutOfTurn), format.Count(l.CyclesPerSecond)}
	})
	f.Chart = c
	return f
}

// waitFigure shows how long the clients waited for one contended lock.
func (r view) waitFigure() chartFigure {
	f := chartFigure{
		Title:   "Wait for the lock",
		Caption: "The marker is the median, the thick line ends at p99 and the thin one at the longest wait; a short line means that all waits are alike.",
		Columns: []string{"p50", "p99", "max"},
	}
	c := chart.Rows{X: chartTimeAxis("wait (log scale)", true), Column: "longest"}
	c.Groups = r.contendedRows(&f, func(l results.Load) (chart.Row, []string) {
		q := l.Acquire
		if q.Count == 0 || q.P50 <= 0 {
			return chart.Row{}, nil
		}
		at := chartTimes(time.Nanosecond, q.P50, q.P99, q.Max)
		return chart.Row{Markers: at[:1], Thick: at[:2], Thin: at[1:], Value: format.Duration(q.Max)},
			[]string{format.Duration(q.P50), format.Duration(q.P99), format.Duration(q.Max)}
	})
	f.Chart = c
	return f
}

// contendedRows returns a group for each backend, with a row for each of its locks, and fills
// in f's table. read returns no cells if the load has no samples.
func (r view) contendedRows(f *chartFigure, read func(results.Load) (row chart.Row, cells []string)) []chart.Group {
	var groups []chart.Group
	for _, res := range r.Results {
		group := chart.Group{Heading: res.Column()}
		for _, l := range r.chartLocksOf(res) {
			if why := whyNotDrawn(res, l.hot, l.hot.Value.Violations); why != "" {
				f.omit(l.name(), why)
				continue
			}
			row, cells := read(l.hot.Value)
			if cells == nil {
				f.omit(l.name(), chartNoSamples)
				continue
			}
			row.Style, row.Label = l.style(), l.kind()
			group.Rows = append(group.Rows, row)
			f.Values = append(f.Values, chartValues{l.name(), cells})
		}
		groups = append(groups, group)
	}
	return groups
}
