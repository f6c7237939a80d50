package render

import (
	"io"

	"example.com/distlock/bench/internal/render/chart"
	"example.com/distlock/bench/internal/results"
)

// SVG writes an SVG file with the throughput of a fleet and the time to lock.
func SVG(w io.Writer, report *results.Report) error {
	r := view{report}
	left := r.fleetFigure()
	right, times := r.roundTripFigure()
	footnote := "Solid: distlock. Dashed: the lock of the server's documentation."
	if len(left.Missing)+len(right.Missing) > 0 {
		footnote += " Some values are missing: see the report."
	}
	return chart.Sheet{
		Description: left.Title + ". " + right.Title + ".",
		Panels:      [2]chart.Panel{{Title: left.Title, Chart: left.Chart}, {Title: right.Title, Chart: times}},
		Legend:      r.chartKeys(times),
		Footnote:    footnote,
	}.Write(w)
}
