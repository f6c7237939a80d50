// Package chart draws the charts of the benchmark's report as SVG.
//
// A chart contains only shapes and CSS classes. Colors and font sizes come from [Stylesheet],
// so the same chart serves a light page, a dark page and a phone.
package chart

import (
	_ "embed"
	"encoding/xml"
	"fmt"
	"strings"
)

// Stylesheet is the CSS for all charts. A page must include it once.
//
//go:embed chart.css
var Stylesheet string

// Sizes are in half pixels, so that integers are precise enough.
const (
	width      = 720
	textHeight = 22
	axisHeight = 74 // of an x axis with its labels and its name
)

// A Chart is a [Lines] or a [Rows].
type Chart interface {
	// Empty reports whether there is nothing to draw.
	Empty() bool

	draw(p *pen) (height int)
}

// SVG returns c as an svg element. Screen readers read description in its place.
func SVG(c Chart, description string) string {
	p := new(pen)
	height := c.draw(p)
	return fmt.Sprintf(`<svg class="chart" viewBox="0 0 %d %d" role="img" aria-label="%s">%s</svg>`,
		width, height, escape(description), p)
}

func escape(text string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(text)) // a Builder returns no errors
	return b.String()
}
