package render

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/results"
)

// Terminal writes the whole comparison for a terminal of 100 columns. Each cell shows the
// result, the claim and the verdict. The reasons follow as notes. See also [Summary].
func Terminal(w io.Writer, report *results.Report) error {
	r := view{report}
	column := r.columnWidth(0)
	var b strings.Builder
	b.WriteString(claims.Title + "\n\n")
	for _, a := range r.answers() {
		hang(&b, "", a.Topic+": "+a.Text)
	}
	for _, line := range slices.Concat(claims.Findings(report), []string{claims.Textbook, terms}, r.intro()) {
		hang(&b, "", line)
	}
	b.WriteByte('\n')

	var n notes
	var head [][]string
	for _, res := range r.Results {
		head = append(head, []string{res.Column()})
	}
	for _, row := range r.Table {
		label := row.Dimension
		if !row.Claimed {
			label += " " + noClaimShort
		}
		b.WriteString(rule(label))
		writeCells(&b, column, column, head)
		var cells [][]string
		for _, c := range row.Cells {
			var lines []string
			for part := range strings.Lines(c.Figure) {
				lines = append(lines, wrap(part, column-1, true)...)
			}
			if c.Claim != "" {
				lines = append(lines, wrap("claim: "+c.Claim, column-1, true)...)
			}
			if v := verdict(c, row, &n); v != "" {
				lines = append(lines, wrap(v, column-1, false)...)
			}
			cells = append(cells, lines)
		}
		writeCells(&b, column, column, cells)
		b.WriteByte('\n')
	}
	b.WriteString("What the rows show\n")
	for _, row := range r.Table {
		hang(&b, "  ", row.Dimension+": "+how(row))
	}
	b.WriteString("\nNotes\n")
	for i, reason := range n.list {
		hang(&b, fmt.Sprintf("%4s ", fmt.Sprintf("[%d]", i+1)), reason)
	}
	b.WriteByte('\n')
	for _, line := range r.closing() {
		hang(&b, "", line)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

const terminalWidth = 100

// columnWidth returns the width for each backend, including the gap to the next one.
func (r view) columnWidth(indent int) int {
	return min(40, (terminalWidth-indent)/max(1, len(r.Results)))
}

// rule returns a line that begins with label.
func rule(label string) string {
	return label + " " + strings.Repeat("─", max(0, terminalWidth-1-utf8.RuneCountInString(label))) + "\n"
}

// hang writes lead and text, wrapped to the width of a terminal. The lines after the first
// are indented by the width of lead, and by at least two columns.
func hang(b *strings.Builder, lead, text string) {
	indent := max(2, utf8.RuneCountInString(lead))
	for i, line := range wrap(text, terminalWidth-indent, false) {
		if i > 0 {
			lead = strings.Repeat(" ", indent)
		}
		b.WriteString(lead + line + "\n")
	}
}

// writeCells writes cells side by side. Each cell may have several lines.
func writeCells(b *strings.Builder, first, column int, cells [][]string) {
	height := 0
	for _, c := range cells {
		height = max(height, len(c))
	}
	for i := range height {
		var line strings.Builder
		for j, c := range cells {
			width, text := column, ""
			if j == 0 {
				width = first
			}
			if i < len(c) {
				text = c[i]
			}
			line.WriteString(text)
			line.WriteString(strings.Repeat(" ", max(0, width-utf8.RuneCountInString(text))))
		}
		b.WriteString(strings.TrimRight(line.String(), " "))
		b.WriteByte('\n')
	}
}

// unit matches a number and its unit. wrap does not break a line between them.
var unit = regexp.MustCompile(`([0-9]) (µs|ms|s|%|KiB|×)`)

const glue = "\u00a0" // no-break space

// wrap breaks s into lines of at most width characters. It breaks at spaces, and inside
// words that are longer than a line. Control characters count as spaces.
//
// If parts is set, it keeps the text between two commas
// or semicolons on one line if possible.
func wrap(s string, width int, parts bool) []string {
	var lines []string
	line := ""
	words := strings.FieldsFunc(unit.ReplaceAllString(s, "$1"+glue+"$2"), func(r rune) bool { return r == ' ' || unicode.IsControl(r) })
	for i, word := range words {
		// Start a new line if the next part fits into a whole line, but not into the rest
		// of this one.
		if parts && line != "" && ends(words[i-1]) {
			n := utf8.RuneCountInString(word)
			for j := i + 1; j < len(words) && !ends(words[j-1]); j++ {
				n += 1 + utf8.RuneCountInString(words[j])
			}
			if n <= width && utf8.RuneCountInString(line)+1+n > width {
				lines, line = append(lines, line), ""
			}
		}
		for utf8.RuneCountInString(word) > width {
			if line != "" {
				lines, line = append(lines, line), ""
			}
			runes := []rune(word)
			lines, word = append(lines, string(runes[:width])), string(runes[width:])
		}
		switch {
		case line == "":
			line = word
		case utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) <= width:
			line += " " + word
		default:
			lines, line = append(lines, line), word
		}
	}
	if line != "" {
		lines = append(lines, line)
	}
	for i := range lines {
		lines[i] = strings.ReplaceAll(lines[i], glue, " ")
	}
	return lines
}

// ends reports whether word ends a part: it ends with a comma or semicolon.
func ends(word string) bool { return strings.HasSuffix(word, ",") || strings.HasSuffix(word, ";") }
