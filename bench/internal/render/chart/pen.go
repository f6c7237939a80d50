package chart

import (
	"fmt"
	"image"

	"github.com/go-analyze/charts/chartdraw"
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
func (s Style) Swatch() (string, error) {
	elements, err := sketch(func(p pen) { p.swatch(s, image.Pt(0, swatchHeight/2)) })
	return fmt.Sprintf(`<svg class="chart swatch" viewBox="0 0 %d %d" aria-hidden="true">%s</svg>`,
		swatchWidth, swatchHeight, elements), err
}

// A pen draws shapes with CSS classes.
type pen struct{ r chartdraw.Renderer }

func (p pen) trace(class string, points []image.Point) {
	p.r.ResetStyle()
	p.r.SetClassName(class)
	for i, at := range points {
		if i == 0 {
			p.r.MoveTo(at.X, at.Y)
		} else {
			p.r.LineTo(at.X, at.Y)
		}
	}
}

func (p pen) line(class string, points ...image.Point) {
	p.trace(class, points)
	p.r.Stroke()
}

func (p pen) polygon(class string, corners ...image.Point) {
	p.trace(class, corners)
	p.r.Close()
	p.r.Fill()
}

func (p pen) marker(s Style, at image.Point) {
	var corners []image.Point
	for _, c := range colors[s.Color].outline {
		corners = append(corners, at.Add(c))
	}
	if corners != nil {
		p.polygon(s.class("marker"), corners...)
		return
	}
	p.trace(s.class("marker"), nil)
	p.r.Circle(7, at.X, at.Y)
	p.r.Fill()
}

// swatch draws a swatch whose line starts at left.
func (p pen) swatch(s Style, left image.Point) {
	p.line(s.class("line"), left, left.Add(image.Pt(swatchWidth, 0)))
	if s != Dashed {
		p.marker(s, left.Add(image.Pt(swatchWidth/2, 0)))
	}
}

// text draws text that is vertically centered on at.
func (p pen) text(class, text string, at image.Point) {
	p.trace("label "+class, nil)
	p.r.Text(text, at.X, at.Y)
}
