package render

import (
	"strings"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/render/chart"
	"example.com/distlock/bench/internal/results"
)

// An htmlTable is a part of the comparison, prepared for the template.
type htmlTable struct {
	Backends []chart.Key
	Rows     []htmlRow
}

type htmlRow struct {
	Dimension, How string
	Details        []string
	Cells          []htmlCell
}

type htmlCell struct {
	Backend string
	Parts   []htmlPart
	Claim   string
	Verdict string // empty if the textbook makes no claim
	Class   string // CSS class of the verdict

	Details []string // shown when the cell is opened, with the reason of the verdict
}

// An htmlPart is a line of a Cell's Figure.
type htmlPart struct {
	Lock string // "distlock" or "plain recipe", if the line starts with one of them

	// Phrases end at commas and semicolons, where the page prefers to break a line.
	Phrases []string
}

func (r view) newHTMLTable(rows []results.Row) htmlTable {
	var t htmlTable
	for i, row := range rows {
		out := htmlRow{Dimension: row.Dimension}
		out.How, out.Details = format.SplitDetails(htmlUnbroken(row.How))
		for j, c := range row.Cells {
			res := r.Results[j]
			if i == 0 {
				t.Backends = append(t.Backends, chart.Key{Style: r.chartStyle(res), Label: res.Column()})
			}
			out.Cells = append(out.Cells, newHTMLCell(c, res.Column()))
		}
		t.Rows = append(t.Rows, out)
	}
	return t
}

func newHTMLCell(c results.Cell, column string) htmlCell {
	brief, details := format.SplitDetails(htmlUnbroken(c.Figure))
	out := htmlCell{Backend: column, Claim: htmlUnbroken(c.Claim), Details: details}
	for _, line := range format.Lines(brief) {
		var part htmlPart
		if lock, rest, ok := strings.Cut(line, ": "); ok && (lock == "distlock" || lock == "plain recipe") {
			part.Lock, line = lock, rest
		}
		part.Phrases = strings.Split(strings.NewReplacer(", ", ",\n", "; ", ";\n").Replace(line), "\n")
		out.Parts = append(out.Parts, part)
	}
	if c.Reason == claims.NoClaim {
		return out
	}
	out.Verdict, out.Details = string(c.Verdict), append(format.Lines(htmlUnbroken(c.Reason)), details...)
	out.Class = strings.ToLower(strings.ReplaceAll(out.Verdict, " ", "-"))
	if c.Direction != "" {
		out.Verdict += ": " + c.Direction
	}
	return out
}

// htmlUnbroken keeps each number on one line with its unit.
func htmlUnbroken(s string) string { return unit.ReplaceAllString(s, "$1"+glue+"$2") }
