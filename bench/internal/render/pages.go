package render

import (
	"fmt"
	"slices"
	"strings"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// failureRows join the textbook's rows on the first page, since its answers cite them.
var failureRows = []string{"double hold", "pause"}

// failed says in short what the details of failureRows say.
const failed = "Redis fails over to a replica that lags, a Redlock node restarts empty, and ZooKeeper and etcd lose their leader."

// Pages divides the document of [Markdown] into two for the manual. The first has the answers, the main rows and the
// set-up, with afterAnswers inserted. The second has no title, and has the other rows and the details of the main ones.
func Pages(report *results.Report, afterAnswers string) (first, second string) {
	r := view{report}
	textbook, more := claims.Split(r.Table)
	var failures, others []results.Row
	for _, row := range more {
		if slices.Contains(failureRows, row.Dimension) {
			failures = append(failures, row)
		} else {
			others = append(others, row)
		}
	}

	var b strings.Builder
	var n notes
	r.markdownAnswers(&b)
	b.WriteString(afterAnswers)
	textbook, textbookDetails := splitDetails(textbook)
	failures, failureDetails := splitDetails(failures)
	fmt.Fprintf(&b, "\n## The textbook's table\n\n%s\n\n%s\n\n%s", claims.Textbook, terms, r.markdownTable(textbook, &n))
	fmt.Fprintf(&b, "\n## When a server fails\n\n%s\n\n%s", failed, r.markdownTable(failures, &n))
	markdownLegend(&b, slices.Concat(textbook, failures), n)
	r.markdownSetup(&b)
	first = b.String()

	b, n = strings.Builder{}, notes{}
	fmt.Fprintf(&b, "\n## More results\n\n%s", r.markdownTable(others, &n))
	markdownLegend(&b, others, n)
	fmt.Fprintf(&b, "\n## Details of the main rows\n\n%s%s", textbookDetails, failureDetails)
	return first, b.String()
}

// splitDetails returns rows without their details, and those as a Markdown list.
func splitDetails(rows []results.Row) (brief []results.Row, list string) {
	var b strings.Builder
	for _, row := range rows {
		var method []string
		row.How, method = format.SplitDetails(row.How)
		lines := []string{strings.Join(method, " ")}
		row.Cells = slices.Clone(row.Cells)
		for i, c := range row.Cells {
			var details []string
			if row.Cells[i].Figure, details = format.SplitDetails(c.Figure); len(details) > 0 {
				lines = append(lines, results.Title(c.Backend)+": "+strings.Join(details, "; "))
			}
		}
		if text := strings.Join(escapeAll(lines), "\n  - "); text != "" {
			fmt.Fprintf(&b, "- **%s**:%s\n", escape(row.Dimension), strings.Replace(" "+text, " \n", "\n", 1))
		}
		brief = append(brief, row)
	}
	return brief, b.String()
}
