package demo

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// width is the length of the longest line.
const width = 100

// List writes the name and the question of each story.
func List(w io.Writer) {
	for _, st := range stories {
		fmt.Fprintf(w, "  %-10s %s\n", st.name, st.question)
	}
}

// A printer writes stories as text.
type printer struct{ w io.Writer }

func (p printer) beginStory(st story) {
	title := st.name + ": " + st.question
	fmt.Fprintf(p.w, "%s\n%s\n", title, strings.Repeat("=", len(title)))
	for paragraph := range strings.SplitSeq(st.setting, "\n\n") {
		p.wrap("", paragraph)
		fmt.Fprintln(p.w)
	}
}

func (p printer) beginTake(t take, n, of int) {
	fmt.Fprintf(p.w, "[%d/%d] %s\n", n, of, t.name())
}

func (t take) name() string {
	if t.backend == "" {
		return t.title
	}
	return fmt.Sprintf("%s (%s)", t.title, t.backend)
}

func (p printer) note(text string) { p.wrap("  ", text) }

func (p printer) event(at time.Duration, who, text string) {
	p.wrap(fmt.Sprintf("  %6.3f s  %-9s ", at.Seconds(), who), text)
}

func (p printer) endTake(conclusion string, err error) {
	if err != nil {
		conclusion = "DID NOT HAPPEN: " + err.Error()
	}
	p.wrap("  => ", conclusion)
	fmt.Fprintln(p.w)
}

func (p printer) endStory(st story, takes []take) {
	switch all := len(st.takes(everyBackend)); {
	case failures(takes) > 0:
		p.wrap("NOT SHOWN: ", fmt.Sprintf("%d of %d scenes did not happen.", failures(takes), len(takes)))
	case len(takes) < all:
		p.wrap("", fmt.Sprintf("These were %d of the story's %d scenes. All together show: %s", len(takes), all, st.answer))
	default:
		p.wrap("Shown: ", st.answer)
	}
	fmt.Fprintln(p.w)
}

func (p printer) summary(chosen []story, takes []take) {
	fmt.Fprint(p.w, "Summary\n=======\n")
	if rows := attackRows(takes); len(rows) > 1 {
		fmt.Fprintf(p.w, "How many processes acted as the holder at the same time?\n\n%s\n%s\n", table(rows), attackLegend)
	}
	rows := [][]string{{"story", "question", "scenes ok", "time"}}
	add := func(name, question string, takes []take) {
		var took time.Duration
		for _, t := range takes {
			took += t.took
		}
		happened := fmt.Sprintf("%d of %d", len(takes)-failures(takes), len(takes))
		rows = append(rows, []string{name, question, happened, fmt.Sprintf("%5.1f s", took.Seconds())})
	}
	for _, st := range chosen {
		add(st.name, st.question, slices.DeleteFunc(slices.Clone(takes), func(t take) bool { return t.story != st.name }))
	}
	add("total", "", takes)
	fmt.Fprint(p.w, table(rows))
	for _, t := range takes {
		if t.err != nil {
			p.wrap("Did not happen: ", t.story+": "+t.name())
		}
	}
}

const attackLegend = `- one: exclusion held.
- TWO: exclusion broke, and the fence refused the write of the earlier holder.
- TWO*: the tokens also started again, so the fence needed a new generation.
- An empty cell was not played.
`

// attackRows returns a header and a row for each attack, with a column for each backend. Scenes
// of a story share a row if they have the same title.
func attackRows(takes []take) [][]string {
	header := []string{"story", "attack"}
	for _, b := range everyBackend {
		header = append(header, string(b))
	}
	rows := [][]string{header}
	for _, t := range takes {
		if t.holders == "" {
			continue
		}
		i := slices.IndexFunc(rows, func(row []string) bool { return row[0] == t.story && row[1] == t.title })
		if i < 0 {
			i = len(rows)
			rows = append(rows, append([]string{t.story, t.title}, make([]string, len(everyBackend))...))
		}
		cell := string(t.holders)
		if t.err != nil {
			cell = "failed"
		}
		rows[i][slices.Index(header, string(t.backend))] = cell
	}
	return rows
}

// table formats a header and rows for both terminals and Markdown.
func table(rows [][]string) string {
	rule := make([]string, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			rule[i] = strings.Repeat("-", max(len(rule[i]), len(cell)))
		}
	}
	var b strings.Builder
	for _, row := range slices.Concat(rows[:1], [][]string{rule}, rows[1:]) {
		for i, cell := range row {
			fmt.Fprintf(&b, "| %-*s ", len(rule[i]), cell)
		}
		b.WriteString("|\n")
	}
	return b.String()
}

// wrap writes prefix and text, and indents further lines to where the text begins.
func (p printer) wrap(prefix, text string) {
	line, space := prefix, ""
	for word := range strings.FieldsSeq(text) {
		unit := slices.Contains([]string{"s", "ms", "%"}, strings.TrimRight(word, ".,:;)"))
		if space != "" && !unit && utf8.RuneCountInString(line+space+word) > width-len(" ms).") {
			fmt.Fprintln(p.w, line)
			line, space = strings.Repeat(" ", len(prefix)), ""
		}
		line, space = line+space+word, " "
	}
	fmt.Fprintln(p.w, line)
}

// short formats d for people.
func short(d time.Duration) string {
	switch {
	case d.Abs() >= time.Second:
		return fmt.Sprintf("%.3g s", d.Seconds())
	case d.Abs() >= 10*time.Millisecond:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return millis(d)
}

func millis(d time.Duration) string { return fmt.Sprintf("%.1f ms", 1000*d.Seconds()) }
