package render

import (
	"fmt"
	"io"
	"strings"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// Markdown writes the comparison as a Markdown document.
func Markdown(w io.Writer, report *results.Report) error {
	r := view{report}
	var b strings.Builder
	var n notes
	r.markdownAnswers(&b)
	textbook, more := claims.Split(r.Table)
	fmt.Fprintf(&b, "\n## The textbook's table\n\n%s\n\n%s\n\n%s", claims.Textbook, terms, r.markdownTable(textbook, &n))
	fmt.Fprintf(&b, "\n## More results\n\n%s", r.markdownTable(more, &n))
	markdownLegend(&b, r.Table, n)
	r.markdownSetup(&b)
	_, err := io.WriteString(w, b.String())
	return err
}

// markdownAnswers writes the title and the main findings.
func (r view) markdownAnswers(b *strings.Builder) {
	b.WriteString("# " + claims.Title + "\n\n")
	for _, a := range r.answers() {
		fmt.Fprintf(b, "- **%s:** %s\n", a.Topic, escape(a.Text))
	}
	for _, line := range claims.Findings(r.Report) {
		fmt.Fprintf(b, "\n%s\n", escape(line))
	}
}

// markdownLegend explains rows and their verdicts.
func markdownLegend(b *strings.Builder, rows []results.Row, n notes) {
	b.WriteString("\n## What the rows show\n\n")
	for _, row := range rows {
		fmt.Fprintf(b, "- **%s**: %s\n", escape(row.Dimension), escape(how(row)))
	}
	b.WriteString("\n## Notes\n\n")
	for i, reason := range n.list {
		fmt.Fprintf(b, "%d. %s\n", i+1, escape(reason))
	}
}

func (r view) markdownSetup(b *strings.Builder) {
	b.WriteString("\n## Set-up and method\n\n")
	for _, line := range r.intro() {
		fmt.Fprintf(b, "- %s\n", escape(line))
	}
	for _, line := range r.closing() {
		fmt.Fprintf(b, "\n%s\n", escape(line))
	}
}

// markdownTable returns rows as a table, and adds the reasons of their verdicts to n.
func (r view) markdownTable(rows []results.Row, n *notes) string {
	var b strings.Builder
	b.WriteString("| dimension |")
	for _, res := range r.Results {
		fmt.Fprintf(&b, " %s |", res.Column())
	}
	b.WriteString("\n|---|" + strings.Repeat("---|", len(r.Results)) + "\n")
	for _, row := range rows {
		fmt.Fprintf(&b, "| **%s** |", escape(row.Dimension))
		for _, c := range row.Cells {
			brief, details := format.SplitDetails(c.Figure)
			parts := escapeAll(format.Lines(brief))
			if c.Claim != "" {
				parts = append(parts, "claim: "+escape(c.Claim))
			}
			if v := verdict(c, row, n); v != "" {
				parts = append(parts, "*"+v+"*")
			}
			b.WriteString(" " + strings.Join(parts, "<br>"))
			if len(details) > 0 {
				b.WriteString("<details>" + strings.Join(escapeAll(details), "<br>") + "</details>")
			}
			b.WriteString(" |")
		}
		b.WriteByte('\n')
	}
	return b.String()
}

func escapeAll(lines []string) (escaped []string) {
	for _, line := range lines {
		escaped = append(escaped, escape(line))
	}
	return escaped
}

// escape escapes Markdown syntax. It also replaces line ends, which errors of servers may
// contain.
func escape(s string) string {
	return strings.NewReplacer("|", `\|`, "<", "&lt;", "*", `\*`, "_", `\_`, "`", "\\`").Replace(format.Printable(s))
}
