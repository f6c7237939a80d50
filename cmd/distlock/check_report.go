package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/serverurl"
)

// A checkReport is the result of distlock check. Its verdict follows from its findings.
type checkReport struct {
	server   string // without secrets
	ttl      time.Duration
	scope    string // in which the check runs, if any
	readOnly bool   // a write might stop logical replication
	findings []admin.Finding
}

// add adds findings, and makes what they quote of a server harmless.
func (r *checkReport) add(findings ...admin.Finding) {
	for _, f := range findings {
		f.Text, f.Fix = oneLine(admin.WithoutScope(f.Text, r.scope)), oneLine(f.Fix)
		for i, server := range f.Servers {
			f.Servers[i] = oneLine(server)
		}
		r.findings = append(r.findings, f)
	}
}

// beforeSQL ends the first line of an error of package pgbackend whose other lines are SQL.
const beforeSQL = "let an administrator run:\n"

// addError adds the error that has ended the check, and returns it in a form that is fit to print. SQL at its
// end becomes the fix. That keeps its length and its white space, so that it still runs.
func (r *checkReport) addError(err error) error {
	text, sql, hasSQL := strings.Cut(serverurl.CutPassword(err.Error()), beforeSQL)
	f := admin.Failure.Finding("connection", "%s", oneLine(admin.WithoutScope(text, r.scope)))
	if text = f.Text; hasSQL {
		f.Text, f.Fix = text+" let an administrator run the SQL of the fix", printable(sql)
		text += " " + beforeSQL + f.Fix
	}
	r.findings = append(r.findings, f)
	return errors.New(text)
}

// timeouts rewords the errors of contexts. After an interrupt, check prints no report.
var timeouts = strings.NewReplacer(context.DeadlineExceeded.Error(), "timed out", context.Canceled.Error(), "timed out")

// oneLine returns text as a printable line of limited length.
func oneLine(text string) string {
	const limit = 1000 // enough for an error with all ACL rules
	text = printable(strings.Join(strings.Fields(timeouts.Replace(serverurl.CutPassword(text))), " "))
	if r := []rune(text); len(r) > limit {
		return string(r[:limit]) + "..."
	}
	return text
}

func (r *checkReport) count(level admin.Level) (n int) {
	for _, f := range r.findings {
		if f.Level == level {
			n++
		}
	}
	return n
}

type checkVerdict struct {
	name string // in JSON
	code int
	text string
}

func (r *checkReport) verdict() checkVerdict {
	switch {
	case r.count(admin.Failure) > 0:
		return checkVerdict{"unusable", exitError, "Cannot be used for locks."}
	case slices.ContainsFunc(r.findings, func(f admin.Finding) bool { return f.Level == admin.Warning && f.Topic != conformanceTopic }):
		return checkVerdict{"dangerous", exitDangerous, "Locks work, but are in danger: see the warnings."}
	case r.count(admin.Warning) > 0:
		return checkVerdict{"dangerous", exitDangerous, "No fault found, but the conformance suite could not run or finish: see the warnings."}
	case r.count(admin.Unknown) > 0:
		return checkVerdict{"fit", exitOK, "Fit for locks, as far as the server tells. Check the unknown items by hand."}
	}
	return checkVerdict{"fit", exitOK, "Fit for locks."}
}

func (r *checkReport) writeJSON(w io.Writer) error {
	out := json.NewEncoder(w)
	out.SetIndent("", "  ")
	out.SetEscapeHTML(false)
	return out.Encode(struct {
		Server     string          `json:"server"`
		TTLSeconds float64         `json:"ttl_seconds"`
		Verdict    string          `json:"verdict"`
		Findings   []admin.Finding `json:"findings"`
	}{r.server, r.ttl.Seconds(), r.verdict().name, r.findings})
}

func (r *checkReport) writeText(w io.Writer) error {
	var b strings.Builder
	fmt.Fprintf(&b, "%s, with a TTL of %v\n\n", r.server, r.ttl)
	for _, f := range r.findings {
		level, label, text := string(f.Level), "fix: ", f.Text
		switch f.Level {
		case admin.Warning, admin.Failure:
			level = strings.ToUpper(level)
		case admin.Unknown:
			label = "by hand: "
		}
		if len(f.Servers) > 0 {
			text = strings.Join(f.Servers, ", ") + ": " + text
		}
		head := fmt.Sprintf("%-8s %-12s ", level, f.Topic)
		writeWrapped(&b, head, text)
		if f.Fix != "" {
			writeWrapped(&b, strings.Repeat(" ", len(head)), label+f.Fix)
		}
	}
	fmt.Fprintf(&b, "\n%s\n", r.verdict().text)
	_, err := io.WriteString(w, b.String())
	return err
}

// writeWrapped writes head and then text, in lines of at most 100 columns that begin below its start.
func writeWrapped(b *strings.Builder, head, text string) {
	const columns = 100
	line := head
	for _, word := range wordsAndCommands(text) {
		switch {
		case len(line) == len(head):
			line += word
		case utf8.RuneCountInString(line+" "+word) <= columns:
			line += " " + word
		default:
			b.WriteString(line + "\n")
			line = strings.Repeat(" ", len(head)) + word
		}
	}
	b.WriteString(line + "\n")
}

// wordsAndCommands splits text at spaces, but not between backquotes, so that commands can be copied.
func wordsAndCommands(text string) (words []string) {
	const longest = 70
	for word := range strings.FieldsSeq(text) {
		if last := len(words) - 1; last >= 0 && strings.Count(words[last], "`")%2 == 1 && len(words[last]+word) < longest {
			words[last] += " " + word
		} else {
			words = append(words, word)
		}
	}
	return words
}
