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
	b.WriteString("# " + claims.Title + "\n\n")
	for _, line := range r.opening() {
		fmt.Fprintf(&b, "%s\n\n", escape(line))
	}
	for _, line := range r.intro() {
		fmt.Fprintf(&b, "- %s\n", escape(line))
	}
	b.WriteString("\n| dimension |")
	for _, res := range r.Results {
		fmt.Fprintf(&b, " %s |", res.Column())
	}
	b.WriteString("\n|---|" + strings.Repeat("---|", len(r.Results)) + "\n")
	var n notes
	for _, row := range r.Table {
		fmt.Fprintf(&b, "| **%s** |", escape(row.Dimension))
		for _, c := range row.Cells {
			var parts []string
			for part := range strings.Lines(c.Figure) {
				parts = append(parts, escape(strings.TrimSpace(part)))
			}
			if c.Claim != "" {
				parts = append(parts, "claim: "+escape(c.Claim))
			}
			if v := verdict(c, row, &n); v != "" {
				parts = append(parts, "*"+v+"*")
			}
			fmt.Fprintf(&b, " %s |", strings.Join(parts, "<br>"))
		}
		b.WriteByte('\n')
	}
	b.WriteString("\n## What the rows show\n\n")
	for _, row := range r.Table {
		how := row.How
		if !row.Claimed {
			how += " (the textbook makes no claim)"
		}
		fmt.Fprintf(&b, "- **%s**: %s\n", escape(row.Dimension), escape(how))
	}
	b.WriteString("\n## Notes\n\n")
	for i, reason := range n.list {
		fmt.Fprintf(&b, "%d. %s\n", i+1, escape(reason))
	}
	b.WriteByte('\n')
	for _, line := range r.closing() {
		fmt.Fprintf(&b, "%s\n\n", escape(line))
	}
	_, err := io.WriteString(w, strings.TrimRight(b.String(), "\n")+"\n")
	return err
}

// escape escapes Markdown syntax. It also replaces line ends, which errors of servers may
// contain.
func escape(s string) string {
	return strings.NewReplacer("|", `\|`, "<", "&lt;", "*", `\*`, "_", `\_`, "`", "\\`").Replace(format.Printable(s))
}
