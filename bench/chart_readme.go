package bench

import (
	"io"

	"example.com/distlock/bench/internal/chart"
)

// writeReadmeChart writes an SVG file with the throughput and the time to lock.
func (r *Report) writeReadmeChart(w io.Writer) error {
	left, rates := r.throughputFigure()
	right, times := r.roundTripFigure()
	footnote := "Solid: distlock. Dashed: the lock of the server's documentation."
	if len(left.Missing)+len(right.Missing) > 0 {
		footnote += " Some values are missing: see the report."
	}
	return chart.Sheet{
		Description: left.Title + ". " + right.Title + ".",
		Panels:      [2]chart.Panel{{Title: left.Title, Chart: rates}, {Title: right.Title, Chart: times}},
		Legend:      r.chartKeys(rates, times),
		Footnote:    footnote,
	}.Write(w)
}
