package chart

import (
	"image"
	"slices"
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

// shown returns the points of s that have a place in the chart.
func (l Lines) shown(s Series) []Point {
	return slices.DeleteFunc(slices.Clone(s.Points), func(p Point) bool { return !l.shows(p) })
}

// Empty reports whether there is nothing to draw.
func (l Lines) Empty() bool {
	return !slices.ContainsFunc(l.Series, func(s Series) bool { return slices.ContainsFunc(s.Points, l.shows) })
}

const linesHeight = 470

func (l Lines) draw(p *pen) int {
	const top, left, right = 54, 116, 12
	var xs, ys []float64
	for _, s := range l.Series {
		for _, point := range l.shown(s) {
			xs, ys = append(xs, point.X), append(append(ys, point.Y), point.Spread...)
		}
	}
	x, y := l.X.fit(xs, width-left-right, along), l.Y.fit(ys, linesHeight-top-axisHeight, across)
	origin := image.Pt(left, linesHeight-axisHeight)
	at := func(vx, vy float64) image.Point { return origin.Add(image.Pt(x.offset(vx), -y.offset(vy))) }

	x.drawHorizontal(p, origin)
	p.text("name", l.Y.Name, image.Pt(0, textHeight/2+4))
	for _, v := range y.axis.Ticks {
		start := origin.Sub(image.Pt(0, y.offset(v)))
		p.text("end", l.Y.Format(v), start.Sub(image.Pt(textHeight/2, 0)))
		p.line("grid", start, start.Add(image.Pt(x.length, 0)))
	}
	for _, s := range l.Series {
		l.drawLine(p, s, at)
	}
	for _, hollow := range []bool{true, false} { // hollow markers would hide filled ones
		for _, s := range l.Series {
			if s.Style.Hollow == hollow {
				for _, point := range l.shown(s) {
					p.marker(s.Style, at(point.X, point.Y))
				}
			}
		}
	}
	return linesHeight
}

// drawLine draws the parts of s between its gaps, and its whiskers.
func (l Lines) drawLine(p *pen, s Series, at func(x, y float64) image.Point) {
	var part []image.Point
	for _, point := range append(slices.Clip(s.Points), Point{Gap: true}) {
		if l.shows(point) {
			part = append(part, at(point.X, point.Y))
			continue
		}
		if len(part) > 1 {
			p.line(s.Style.class("line"), part...)
		}
		part = nil
	}
	for _, point := range l.shown(s) {
		if len(point.Spread) > 1 {
			lo, hi, serif := at(point.X, slices.Min(point.Spread)), at(point.X, slices.Max(point.Spread)), image.Pt(5, 0)
			p.line(s.Style.class("whisker"), lo.Sub(serif), lo.Add(serif), lo, hi, hi.Sub(serif), hi.Add(serif))
		}
	}
}
