package render

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// summaryHeight leaves two lines of a screen of 45 for the messages of the command.
const summaryHeight = 43

// Summary writes the main findings, and the eight rows of the textbook's table with claims, results and
// verdicts. For up to four backends without Config.Servers, it needs at most 43 lines of 100 columns.
// [Terminal] writes all rows.
func Summary(w io.Writer, report *results.Report) error {
	r := view{report}
	head, table := r.summaryHead(), r.summaryTable()

	// What went wrong comes first, and may take several lines: its cause is at its end.
	var footer []string
	for _, text := range slices.Concat(r.problems(), claims.Legend, r.remarks()) {
		footer = append(footer, wrap(text, terminalWidth, false)...)
	}
	const leastFooter = 3
	room := summaryHeight - strings.Count(head+table, "\n")
	if r.Given() || len(r.Results) > 4 { // the URLs or the narrow columns have taken the room
		room = math.MaxInt
	}
	var answers strings.Builder
	for _, text := range claims.BriefAnswers(report) {
		if lines := len(wrap(text, terminalWidth-2, false)); room-lines >= leastFooter {
			hang(&answers, "", text)
			room -= lines
		}
	}
	if room = max(room, 1); len(footer) > room {
		const more = " … -full has more."
		footer = append(footer[:room-1], strings.TrimSuffix(clip(footer[room-1], terminalWidth-len(more)), "…")+more)
	}
	_, err := io.WriteString(w, head+answers.String()+table+strings.Join(footer, "\n")+"\n")
	return err
}

// summaryHead returns the title and the set-up.
func (r view) summaryHead() string {
	s := r.Setup
	machine := fmt.Sprintf("servers: %s, %d shared cores of %s", s.Servers(), s.Cores, s.CPU)
	if r.Given() {
		machine = fmt.Sprintf("clients on %d cores of %s", s.Cores, s.CPU)
	} else if s.Fsync > 0 {
		machine = "fsync takes " + format.Duration(s.Fsync) + ", " + machine
	}
	took := "took"
	if s.Duration <= time.Second { // as with -short
		took = "rough run of"
	}
	lines := []string{claims.Title + " (" + claims.BriefTextbook + ")", clip(fmt.Sprintf("%s, %s %v, %s", s.Date.Format(time.DateOnly), took, s.Took, machine), terminalWidth)}
	for _, res := range r.Results {
		if res.Given() {
			lines = append(lines, clip(res.Column()+": "+res.URL, terminalWidth))
		}
	}
	return strings.Join(lines, "\n") + "\n"
}

func (r view) summaryTable() string {
	const labelWidth = 20
	column := r.columnWidth(labelWidth)
	var b strings.Builder
	line := func(label string, texts []string) {
		cells := [][]string{{"  " + label}}
		for _, text := range texts {
			cells = append(cells, wrap(cmp.Or(text, "–"), column-1, true))
		}
		writeCells(&b, labelWidth, column, cells)
	}
	var headings []string
	for _, res := range r.Results {
		if res.Given() {
			headings = append(headings, res.Column())
		} else {
			headings = append(headings, clip(heading(res), column-1))
		}
	}
	line("", headings)
	for _, row := range claims.Summary(r.Report) {
		b.WriteString(rule(row.Dimension + ": " + row.How))
		for _, l := range row.Lines {
			line(l.Label, l.Cells)
		}
	}
	return b.String()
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
