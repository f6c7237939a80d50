package render

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/results"
)

// summaryHeight leaves two lines of a screen of 45 for the messages of the command.
const summaryHeight = 43

// Summary writes the eight rows of the textbook's table with claims, results and verdicts. For up
// to four backends without Config.Servers, it needs at most 43 lines of 100 columns.
// [Terminal] writes all rows.
func Summary(w io.Writer, report *results.Report) error {
	r := view{report}
	const labelWidth = 12
	column := r.columnWidth(labelWidth)
	var b strings.Builder
	line := func(label string, cell func(i int, res *results.Result) string) {
		cells := [][]string{{"  " + label}}
		for i, res := range r.Results {
			cells = append(cells, wrap(cmp.Or(cell(i, res), "–"), column-1, true))
		}
		writeCells(&b, labelWidth, column, cells)
	}
	s := r.Setup
	b.WriteString(claims.Chapter + "\n")
	if date := s.Date.Format(time.DateOnly); r.Given() {
		b.WriteString(clip(fmt.Sprintf("%s, took %v, clients on %d cores of %s", date, s.Took, s.Cores, s.CPU), terminalWidth) + "\n")
		for _, res := range r.Results {
			b.WriteString(clip(res.Column()+": "+res.URL, terminalWidth) + "\n")
		}
		line("", func(_ int, res *results.Result) string { return res.Column() })
	} else {
		b.WriteString(clip(fmt.Sprintf("%s, took %v, servers: %s, %d shared cores of %s", date, s.Took, s.Provider, s.Cores, s.CPU), terminalWidth) + "\n")
		line("", func(_ int, res *results.Result) string { return clip(heading(res), column-1) })
	}

	for _, row := range claims.Summary(report) {
		b.WriteString(rule(row.Dimension + ": " + row.How))
		for _, l := range row.Lines {
			line(l.Label, func(i int, _ *results.Result) string { return l.Cells[i] })
		}
	}

	// What went wrong comes first, and may take several lines: its cause is at its end.
	var footer []string
	for _, text := range r.closing() {
		footer = append(footer, wrap(text, terminalWidth, false)...)
	}
	room := max(3, summaryHeight-strings.Count(b.String(), "\n"))
	if r.Given() { // the list of URLs may have taken the room
		room = max(room, len(footer)+1)
	}
	if len(footer) < room {
		footer = append(footer, "recipe: the server's documented lock, without distlock; verdicts judge it. ±: spread of 3 rounds.")
	} else if len(footer) > room {
		const more = " … -full has more."
		footer = append(footer[:room-1], strings.TrimSuffix(clip(footer[room-1], terminalWidth-len(more)), "…")+more)
	}
	b.WriteString(strings.Join(footer, "\n") + "\n")
	_, err := io.WriteString(w, b.String())
	return err
}

// heading names the backend, and its servers if they have started.
func heading(r *results.Result) string {
	switch {
	case r.Version == "":
		return r.Column()
	case r.Backend == "redlock":
		return fmt.Sprintf("Redlock, %d nodes", r.Servers)
	case r.Servers == 1:
		return r.Version
	}
	return fmt.Sprintf("%d × %s", r.Servers, r.Version)
}

// clip makes s one line of at most width characters.
func clip(s string, width int) string {
	s = strings.Join(wrap(s, len(s)+1, false), " ")
	if utf8.RuneCountInString(s) <= width {
		return s
	}
	return string([]rune(s)[:width-1]) + "…"
}
