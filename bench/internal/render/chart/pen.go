package chart

import (
	"fmt"
	"image"
	"strings"
)

// A Color is a color of the palette of Okabe and Ito, which color-blind readers can tell apart.
// Each color has its own marker, so charts also work in black and white.
type Color int

// The colors and their markers.
const (
	Gray       Color = iota // triangle, pointing down
	Vermillion              // circle
	Purple                  // diamond
	Green                   // triangle
	Blue                    // square
	Black                   // triangle, pointing right
	Orange                  // triangle, pointing left
)

var colors = [...]struct {
	class   string
	outline []image.Point // of the marker; nil is a circle
}{
	Gray:       {"gray", []image.Point{{-8, -6}, {8, -6}, {0, 8}}},
	Vermillion: {"vermillion", nil},
	Purple:     {"purple", []image.Point{{0, -9}, {9, 0}, {0, 9}, {-9, 0}}},
	Green:      {"green", []image.Point{{-8, 6}, {8, 6}, {0, -8}}},
	Blue:       {"blue", []image.Point{{-6, -6}, {6, -6}, {6, 6}, {-6, 6}}},
	Black:      {"black", []image.Point{{-6, -8}, {-6, 8}, {8, 0}}},
	Orange:     {"orange", []image.Point{{6, -8}, {6, 8}, {-8, 0}}},
}

// A Style is the look of a series.
type Style struct {
	Color  Color
	Hollow bool // hollow markers and bars, dashed lines
}

// Dashed stands for the dashed lines of all colors in a legend. Its swatch has no marker.
var Dashed = Style{Hollow: true}

// class returns the CSS classes for a shape in this style.
func (s Style) class(shape string) string {
	class := shape + " " + colors[s.Color].class
	if s.Hollow {
		class += " hollow"
	}
	return class
}

// The size of a swatch.
const swatchWidth, swatchHeight = 64, 24

// Swatch returns an svg element with a piece of a line and a marker, for a legend.
func (s Style) Swatch() string {
	p := new(pen)
	p.swatch(s, image.Pt(0, swatchHeight/2))
	return fmt.Sprintf(`<svg class="chart swatch" viewBox="0 0 %d %d" aria-hidden="true">%s</svg>`,
		swatchWidth, swatchHeight, p)
}

// A pen collects SVG elements with CSS classes.
type pen struct{ strings.Builder }

// path returns the path data of a line through points.
func path(points []image.Point) string {
	var pairs []string
	for _, at := range points {
		pairs = append(pairs, fmt.Sprint(at.X, at.Y))
	}
	return "M " + strings.Join(pairs, " L ")
}

func (p *pen) line(class string, points ...image.Point) {
	fmt.Fprintf(p, `<path d="%s" class="%s"/>`, path(points), class)
}

func (p *pen) polygon(class string, corners ...image.Point) {
	fmt.Fprintf(p, `<path d="%s Z" class="%s"/>`, path(corners), class)
}

func (p *pen) marker(s Style, at image.Point) {
	var corners []image.Point
	for _, c := range colors[s.Color].outline {
		corners = append(corners, at.Add(c))
	}
	if corners != nil {
		p.polygon(s.class("marker"), corners...)
		return
	}
	fmt.Fprintf(p, `<circle cx="%d" cy="%d" r="7" class="%s"/>`, at.X, at.Y, s.class("marker"))
}

// swatch draws a swatch whose line starts at left.
func (p *pen) swatch(s Style, left image.Point) {
	p.line(s.class("line"), left, left.Add(image.Pt(swatchWidth, 0)))
	if s != Dashed {
		p.marker(s, left.Add(image.Pt(swatchWidth/2, 0)))
	}
}

// text draws text that is vertically centered on at. The stylesheet aligns it there, since only the
// browser knows the font.
func (p *pen) text(class, text string, at image.Point) {
	if text != "" {
		fmt.Fprintf(p, `<text x="%d" y="%d" class="%s">%s</text>`, at.X, at.Y, class, escape(text))
	}
}
