package chart

import (
	"image"
	"slices"

	"github.com/go-analyze/charts/chartdraw"
)

// Lines is a line chart.
type Lines struct {
	X, Y   Axis
	Series []Series
}

// A Series is one line of a chart.
type Series struct {
	Style  Style
	Points []Point
}

// A Point is a point of a line.
type Point struct {
	X, Y   float64
	Spread []float64 // a whisker spans these values of Y
	Gap    bool      // there is no value here, and the line is interrupted
}

func (l Lines) shows(p Point) bool { return !p.Gap && l.X.Shows(p.X) && l.Y.Shows(p.Y) }

// Empty reports whether there is nothing to draw.
func (l Lines) Empty() bool {
	return !slices.ContainsFunc(l.Series, func(s Series) bool { return slices.ContainsFunc(s.Points, l.shows) })
}

func (l Lines) draw() (string, int, error) {
	const height = 580
	elements, err := l.drawWithHeight(height)
	return elements, height, err
}

func (l Lines) drawWithHeight(height int) (string, error) {
	const top, left, right = 54, 116, 12
	var xs, ys []float64
	for _, s := range l.Series {
		for _, p := range s.Points {
			if l.shows(p) {
				xs, ys = append(xs, p.X), append(append(ys, p.Y), p.Spread...)
			}
		}
	}
	x, y := l.X.fit(xs, width-left-right, along), l.Y.fit(ys, height-top-axisHeight, across)

	series := []chartdraw.Series{layer(func(p pen, area chartdraw.Box) {
		p.text("name", l.Y.Name, image.Pt(0, textHeight/2+4))
		for _, v := range y.axis.Ticks {
			at := area.Bottom - y.Translate(v)
			p.line("grid", image.Pt(area.Left, at), image.Pt(area.Right, at))
		}
	})}
	for _, s := range l.Series {
		series = append(append(series, l.segments(s)...), l.whiskers(s, x, y))
	}
	for _, hollow := range []bool{true, false} { // hollow markers would hide filled ones
		for _, s := range l.Series {
			if s.Style.Hollow == hollow {
				series = append(series, l.markers(s, x, y))
			}
		}
	}
	return render(chartdraw.Chart{
		Height:         height,
		Background:     chartdraw.Style{Padding: chartdraw.Box{Top: top, Left: left, Right: right, Bottom: 10, IsSet: true}},
		XAxis:          x.horizontal(),
		YAxis:          chartdraw.YAxis{Style: chartdraw.Hidden(), Range: y},
		YAxisSecondary: y.vertical(), // this is the left one
		Series:         series,
	})
}

// segments returns the parts of a line between its gaps.
func (l Lines) segments(s Series) []chartdraw.Series {
	var all []chartdraw.Series
	part := chartdraw.ContinuousSeries{Style: chartdraw.Style{ClassName: s.Style.class("line")}}
	for _, p := range append(slices.Clip(s.Points), Point{Gap: true}) {
		if l.shows(p) {
			part.XValues, part.YValues = append(part.XValues, p.X), append(part.YValues, p.Y)
			continue
		}
		if part.Len() > 1 {
			all = append(all, part)
		}
		part.XValues, part.YValues = nil, nil
	}
	return all
}

func (l Lines) whiskers(s Series, x, y *scale) layer {
	return func(p pen, area chartdraw.Box) {
		for _, point := range s.Points {
			if l.shows(point) && len(point.Spread) > 1 {
				at, serif := area.Left+x.Translate(point.X), image.Pt(5, 0)
				lo := image.Pt(at, area.Bottom-y.Translate(slices.Min(point.Spread)))
				hi := image.Pt(at, area.Bottom-y.Translate(slices.Max(point.Spread)))
				p.line(s.Style.class("whisker"), lo.Sub(serif), lo.Add(serif), lo, hi, hi.Sub(serif), hi.Add(serif))
			}
		}
	}
}

func (l Lines) markers(s Series, x, y *scale) layer {
	return func(p pen, area chartdraw.Box) {
		for _, point := range s.Points {
			if l.shows(point) {
				p.marker(s.Style, image.Pt(area.Left+x.Translate(point.X), area.Bottom-y.Translate(point.Y)))
			}
		}
	}
}
