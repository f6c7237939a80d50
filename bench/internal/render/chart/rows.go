package chart

import (
	"image"
	"slices"
)

// Rows is a chart with one horizontal axis, and a labeled row for each series.
type Rows struct {
	X      Axis
	Rule   float64 // position of a vertical reference line; default: none
	Column string  // heading above the rows' Value
	Groups []Group

	shared []float64 // values of another chart that need room on the axis
}

// ShareAxis gives the axes of a and b the same range, so that readers can compare them.
func ShareAxis(a, b *Rows) { a.shared, b.shared = b.values(), a.values() }

// A Group is a list of rows under a heading, which may be empty.
type Group struct {
	Heading string
	Rows    []Row
	Paired  bool // lines join the markers of the first two rows, by their index
}

// A Row shows values on the axis. All fields but Style are optional.
type Row struct {
	Style Style
	Label string // left of the row
	Value string // right of the row

	Markers []float64
	Thin    []float64 // a thin line spans these values
	Thick   []float64 // a thick line spans these values
	Stack   []float64 // lengths of bars, laid end to end
}

// values returns the values that need room on the axis.
func (r Row) values() []float64 { return slices.Concat(r.Markers, r.Thin, r.Thick, r.stackEnds()) }

func (r Row) stackEnds() []float64 {
	ends := slices.Clone(r.Stack)
	for i := 1; i < len(ends); i++ {
		ends[i] += ends[i-1]
	}
	return ends
}

const (
	rowHeight   = 34
	groupMargin = 14
	labelWidth  = 180
	valueWidth  = 170
)

func (c Rows) values() []float64 {
	var all []float64
	for _, g := range c.Groups {
		for _, r := range g.Rows {
			all = append(all, r.values()...)
		}
	}
	return all
}

// Empty reports whether there is nothing to draw.
func (c Rows) Empty() bool { return !slices.ContainsFunc(c.values(), c.X.Shows) }

// height returns the height of g with the margin below it.
func (g Group) height() int {
	switch {
	case len(g.Rows) == 0:
		return 0
	case g.Heading == "":
		return len(g.Rows)*rowHeight + groupMargin
	}
	return (len(g.Rows)+1)*rowHeight + groupMargin
}

func (c Rows) draw(p *pen) int {
	const top = rowHeight
	height := top + axisHeight
	for _, g := range c.Groups {
		height += g.height()
	}
	x := c.X.fit(slices.Concat(c.values(), c.shared, []float64{c.Rule}), width-labelWidth-valueWidth, along)
	bottom := height - axisHeight
	x.drawHorizontal(p, image.Pt(labelWidth, bottom))
	vertical := func(class string, v float64) {
		at := labelWidth + x.offset(v)
		p.line(class, image.Pt(at, top), image.Pt(at, bottom))
	}
	for _, v := range x.axis.Ticks {
		vertical("grid", v)
	}
	if c.Rule > 0 {
		vertical("rule", c.Rule)
	}
	p.text("name end", c.Column, image.Pt(width, top/2))
	y := top
	for _, g := range c.Groups {
		g.draw(p, x, image.Pt(labelWidth, y+rowHeight/2))
		y += g.height()
	}
	return height
}

// draw draws g. origin is the start of the axis, at the height of g's first line.
func (g Group) draw(p *pen, x *scale, origin image.Point) {
	if g.Heading != "" && len(g.Rows) > 0 {
		p.text("heading", g.Heading, image.Pt(0, origin.Y))
		origin.Y += rowHeight
	}
	if g.Paired && len(g.Rows) > 1 {
		upper, lower := g.Rows[0].Markers, g.Rows[1].Markers
		for i := range min(len(upper), len(lower)) {
			p.line(g.Rows[0].Style.class("whisker"),
				origin.Add(image.Pt(x.offset(upper[i]), 0)), origin.Add(image.Pt(x.offset(lower[i]), rowHeight)))
		}
	}
	for _, r := range g.Rows {
		r.draw(p, x, origin)
		origin.Y += rowHeight
	}
}

func (r Row) draw(p *pen, x *scale, origin image.Point) {
	at := func(v float64) image.Point { return origin.Add(image.Pt(x.offset(v), 0)) }
	span := func(shape string, values []float64) {
		if len(values) > 1 {
			p.line(r.Style.class(shape), at(slices.Min(values)), at(slices.Max(values)))
		}
	}
	p.text("row", r.Label, image.Pt(0, origin.Y))
	p.text("value end", r.Value, image.Pt(width, origin.Y))
	if len(r.Markers) > 0 {
		p.line("guide", origin, origin.Add(image.Pt(x.length, 0)))
	}
	span("whisker", r.Thin)
	span("band", r.Thick)
	left, half := at(0), image.Pt(0, rowHeight*3/8)
	for _, end := range r.stackEnds() {
		right := at(end)
		p.polygon(r.Style.class("bar"), left.Sub(half), right.Sub(half), right.Add(half), left.Add(half))
		left = right
	}
	for _, v := range r.Markers {
		if x.axis.Shows(v) {
			p.marker(r.Style, at(v))
		}
	}
}
