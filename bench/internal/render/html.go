package render

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"slices"
	"strings"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/render/chart"
	"example.com/distlock/bench/internal/results"
)

var (
	//go:embed page/report.html
	htmlTemplate string
	//go:embed page/report.css
	htmlStylesheet string
)

// HTML writes the comparison with charts as one web page. The page needs no scripts and
// no other files.
func HTML(w io.Writer, report *results.Report) error {
	r := view{report}
	// The template is parsed here, so that programs that write no report do not pay for it.
	t, err := template.New("report").Funcs(template.FuncMap{
		"svg": htmlChart, "swatch": htmlSwatch, "join": strings.Join, "unbroken": htmlUnbroken,
	}).Parse(htmlTemplate)
	if err != nil {
		return fmt.Errorf("parse the template of the report: %w", err)
	}
	var b bytes.Buffer
	if err := t.Execute(&b, r.htmlPage()); err != nil {
		return fmt.Errorf("render the report: %w", err)
	}
	_, err = b.WriteTo(w)
	return err
}

// An htmlPage is the data for the template.
type htmlPage struct {
	Title   string
	Style   template.CSS
	Setup   string
	Problem error

	Answers  []claims.Answer
	Overview []chartFigure
	Findings []string

	Source, Terms  string
	Textbook, More htmlTable

	Throughput, Latency, Recovery, Fairness []chartFigure
	ThroughputKeys, LatencyKeys             []chart.Key

	Method, Closing []string
}

func (r view) htmlPage() htmlPage {
	textbook, more := claims.Split(r.Table)
	throughput, rates := r.throughputFigure()
	percentiles, tails := r.percentileFigure()
	roundTrips, medians := r.roundTripFigure()
	return htmlPage{
		Title:   claims.Title,
		Style:   template.CSS(chart.Stylesheet + htmlStylesheet),
		Setup:   r.htmlSetup(),
		Problem: r.Err(),

		Answers:  r.answers(),
		Overview: []chartFigure{r.fleetFigure(), r.medianFigure()},
		Findings: claims.Findings(r.Report),

		Source:   claims.Textbook,
		Terms:    terms,
		Textbook: r.newHTMLTable(textbook),
		More:     r.newHTMLTable(more),

		Throughput:     []chartFigure{throughput},
		ThroughputKeys: r.chartKeys(rates),
		Latency:        []chartFigure{percentiles, roundTrips},
		LatencyKeys:    r.chartKeys(tails, medians),
		Recovery:       append(r.recoveryFigures(), r.crashFigure(), r.partitionFigure()),
		Fairness:       []chartFigure{r.shareFigure(), r.waitFigure()},

		Method:  r.intro(),
		Closing: r.closing(),
	}
}

// htmlSetup describes the run in one line.
func (r view) htmlSetup() string {
	s := r.Setup
	parts := []string{strings.TrimSpace("distlock " + s.Revision), s.Date.Format("2 January 2006"), fmt.Sprintf("%d cores, %s", s.Cores, s.CPU)}
	switch {
	case r.Given():
		parts = append(parts, "external servers")
	case slices.ContainsFunc(r.Results, func(res *results.Result) bool { return res.Servers > 0 && !res.Loopback }):
		parts = append(parts, "servers over the network")
	case slices.ContainsFunc(r.Results, func(res *results.Result) bool { return res.Servers > 0 }):
		parts = append(parts, "clients and servers on one machine", "servers: "+s.Servers())
	}
	if s.Fsync > 0 {
		parts = append(parts, "fsync "+format.Duration(s.Fsync))
	}
	return htmlUnbroken(strings.Join(parts, " · "))
}

// htmlChart returns f's chart as markup. Package chart escapes all text.
func htmlChart(f chartFigure) template.HTML {
	return template.HTML(chart.SVG(f.Chart, "Chart: "+f.Title+". Its values follow in a table."))
}

func htmlSwatch(s chart.Style) template.HTML { return template.HTML(s.Swatch()) }
