package render

import (
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/results/resultstest"
)

func finish(r *results.Report) *results.Report {
	r.Finish(time.Now())
	r.Table = claims.Compare(r.Results, r.Setup.Cores)
	return r
}

func full() *results.Report { return finish(resultstest.Full()) }

func TestTerminal(t *testing.T) {
	out := resultstest.Written(t, Terminal, full())
	for line := range strings.Lines(out) {
		if n := utf8.RuneCountInString(strings.TrimRight(line, "\n")); n > 100 {
			t.Errorf("%d columns: %s", n, line)
		}
	}
	_, notes, _ := strings.Cut(out, "\nNotes\n")
	for _, ref := range regexp.MustCompile(`\[\d+\]`).FindAllString(out, -1) {
		if !strings.Contains(notes, ref+" ") {
			t.Errorf("no note %s", ref)
		}
	}
}

func TestMarkdown(t *testing.T) {
	r := full()
	r.Results[0].Work.Set(results.Load{}, errors.New("a | b\nc"))
	r.Table, r.Failures = nil, nil
	finish(r)
	out := resultstest.Written(t, Markdown, r)
	rows := 0
	for line := range strings.Lines(out) {
		if strings.HasPrefix(line, "|") {
			rows++
			if n := strings.Count(strings.ReplaceAll(line, `\|`, ""), "|"); n != len(r.Results)+2 {
				t.Errorf("%d bars: %s", n, line)
			}
		}
	}
	if rows != len(r.Table)+4 { // two tables
		t.Errorf("%d rows, want %d", rows, len(r.Table)+4)
	}
	if !strings.Contains(out, `a \| b c`) {
		t.Error("the failure is not shown, or breaks the table")
	}
}

func TestSummaryFitsOneScreen(t *testing.T) {
	failed := full()
	for _, res := range failed.Results {
		for _, l := range results.ClosedLoops {
			l.Outcome(res).Set(results.Load{}, errors.New(strings.Repeat("no\nreply \x1b[2J", 50)))
		}
	}
	finish(failed)
	for says, r := range map[string]*results.Report{"9,000 ±10 %": full(), "Not measured: redis: uncontended lock: no reply": failed} {
		out := resultstest.Written(t, Summary, r)
		if n := strings.Count(out, "\n"); n > 43 || !strings.Contains(out, says) || strings.Contains(out, "\x1b") {
			t.Errorf("%d lines, want at most 43, with %q and without escape sequences:\n%s", n, says, out)
		}
		for line := range strings.Lines(out) {
			if n := utf8.RuneCountInString(line) - 1; n > 100 {
				t.Errorf("%d columns: %s", n, line)
			}
		}
		for _, answer := range claims.BriefAnswers(r) {
			if before, _, _ := strings.Cut(out, "CAP tendency"); !strings.Contains(strings.Join(strings.Fields(before), " "), answer) {
				t.Errorf("the screen does not begin with %q:\n%s", answer, out)
			}
		}
		textbook, _ := claims.Split(r.Table)
		for _, row := range textbook {
			if !strings.Contains(out, "\n"+row.Dimension+": ") {
				t.Errorf("no row %q", row.Dimension)
			}
		}
	}
}

func TestWrap(t *testing.T) {
	for _, c := range []struct {
		s     string
		width int
		parts bool
		want  []string
	}{
		{"p50 36 µs, p90 68 µs, p99 121 µs", 25, true, []string{"p50 36 µs, p90 68 µs,", "p99 121 µs"}},
		{"p50 1.59 ms, p90 2.31 ms, p99 5.17 ms", 23, true, []string{"p50 1.59 ms,", "p90 2.31 ms,", "p99 5.17 ms"}},
		{"one, two three", 9, false, []string{"one, two", "three"}},
		{"one, two three", 9, true, []string{"one,", "two three"}},
		{"one, two three", 8, true, []string{"one, two", "three"}}, // the part is too long for any line
		{"takes 249 µs", 10, false, []string{"takes", "249 µs"}},
		{"abcdefgh", 3, true, []string{"abc", "def", "gh"}},
		{"", 3, true, nil},
	} {
		if got := wrap(c.s, c.width, c.parts); !slices.Equal(got, c.want) {
			t.Errorf("%q in %d columns: %q, want %q", c.s, c.width, got, c.want)
		}
	}
}

func TestShortWarmupIsShown(t *testing.T) {
	r := full()
	r.Results[2].Warmup.Value.Steady = false
	for _, write := range []func(io.Writer, *results.Report) error{Summary, Terminal, Markdown, HTML} {
		if out := resultstest.Written(t, write, r); !strings.Contains(out, "ZooKeeper was not steady") {
			t.Errorf("the report does not say so:\n%s", out)
		}
	}
}
