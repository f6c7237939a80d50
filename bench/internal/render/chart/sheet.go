package chart

import (
	"fmt"
	"image"
	"io"
	"unicode/utf8"
)

// A Sheet is an SVG file with two charts side by side, and a legend below them.
type Sheet struct {
	Description string // for screen readers
	Panels      [2]Panel
	Legend      []Key
	Footnote    string
}

// A Panel is a chart with a title.
type Panel struct {
	Title string
	Chart Chart
}

// A Key is an entry of a legend.
type Key struct {
	Style Style
	Label string
}

// Write writes the file. It has its own background, because an image cannot know the colors
// of the page around it.
func (s Sheet) Write(w io.Writer) error {
	const (
		margin, gutter = 24, 32
		top            = 54
		fullWidth      = 2*margin + 2*width + gutter
		legend         = top + linesHeight + 22
		fullHeight     = legend + 70
	)
	p := new(pen)
	fmt.Fprintf(p, `<svg xmlns="http://www.w3.org/2000/svg" class="chart sheet" width="%d" height="%d" viewBox="0 0 %d %d" role="img">`+"\n",
		fullWidth/2, fullHeight/2, fullWidth, fullHeight)
	fmt.Fprintf(p, "<title>%s</title>\n<style>\n%s</style>\n", escape(s.Description), Stylesheet)
	fmt.Fprintf(p, `<rect class="paper" x="1" y="1" width="%d" height="%d" rx="12"/>`+"\n", fullWidth-2, fullHeight-2)

	for i, panel := range s.Panels {
		left := margin + i*(width+gutter)
		p.text("heading", panel.Title, image.Pt(left, top-18))
		if panel.Chart.Empty() {
			p.text("name middle", "not measured", image.Pt(left+width/2, top+linesHeight/2))
			continue
		}
		fmt.Fprintf(p, `<g transform="translate(%d %d)">`, left, top)
		panel.Chart.draw(p)
		fmt.Fprintln(p, "</g>")
	}
	at := image.Pt(margin, legend)
	for _, key := range s.Legend {
		p.swatch(key.Style, at)
		at.X += swatchWidth + 10
		p.text("row", key.Label, at)
		at.X += 13*utf8.RuneCountInString(key.Label) + 32 // enough for a wide font
	}
	p.text("name", s.Footnote, image.Pt(margin, legend+38))
	_, err := io.WriteString(w, p.String()+"\n</svg>\n")
	return err
}
