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

	"github.com/go-analyze/charts/chartdraw"
)

// Stylesheet is the CSS for all charts. A page must include it once.
//
//go:embed chart.css
var Stylesheet string

// Sizes are in half pixels, because chartdraw rounds all coordinates to integers.
const (
	width      = 720
	textHeight = 22
	axisHeight = 74 // of an x axis with its labels and its name
)

// A Chart is a [Lines] or a [Rows].
type Chart interface {
	// Empty reports whether there is nothing to draw.
	Empty() bool

	// draw returns the SVG elements of the chart, and its height.
	draw() (elements string, height int, err error)
}

// SVG returns c as an svg element. Screen readers read description in its place.
func SVG(c Chart, description string) (string, error) {
	elements, height, err := c.draw()
	if err != nil {
		return "", err
	}
	return fmt.Sprintf(`<svg class="chart" viewBox="0 0 %d %d" role="img" aria-label="%s">%s</svg>`,
		width, height, escape(description), elements), nil
}

// render returns the elements that chartdraw draws for c.
func render(c chartdraw.Chart) (string, error) {
	c.Width = width
	c.Background.ClassName, c.Canvas.ClassName = "blank", "blank"
	var b strings.Builder
	err := c.Render(func(w, h int) chartdraw.Renderer { return anchored{chartdraw.SVG(w, h)} }, &b)
	if err != nil {
		return "", fmt.Errorf("draw chart: %w", err)
	}
	return unwrap(b.String()), nil
}

// sketch returns the elements that draw draws.
func sketch(draw func(pen)) (string, error) {
	r := chartdraw.SVG(0, 0)
	draw(pen{r})
	var b strings.Builder
	err := r.Save(&b)
	return unwrap(b.String()), err
}

// unwrap returns the content of an svg element. chartdraw cannot add attributes to that element.
func unwrap(svg string) string {
	_, elements, _ := strings.Cut(svg, ">")
	return strings.ReplaceAll(strings.TrimSuffix(elements, "</svg>"), "\n", " ")
}

// anchored is a renderer for which text has no width, so chartdraw puts each label at its
// anchor. The stylesheet aligns it there: only the browser knows the font.
type anchored struct{ chartdraw.Renderer }

func (anchored) MeasureText(string) chartdraw.Box {
	return chartdraw.Box{Bottom: textHeight, IsSet: true}
}

// A layer is a series that draws itself. area is the rectangle between the axes.
type layer func(p pen, area chartdraw.Box)

func (layer) GetName() string               { return "" }
func (layer) GetYAxis() chartdraw.YAxisType { return chartdraw.YAxisPrimary }
func (layer) GetStyle() chartdraw.Style     { return chartdraw.Style{} }
func (layer) Validate() error               { return nil }

func (l layer) Render(r chartdraw.Renderer, area chartdraw.Box, _, _ chartdraw.Range, _ chartdraw.Style) {
	l(pen{r}, area)
}

func escape(text string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(text)) // a Builder returns no errors
	return b.String()
}
