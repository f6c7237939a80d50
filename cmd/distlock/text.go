package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"example.com/distlock/internal/serverurl"
)

// This file keeps the text of users and servers from acting on the terminal.

// printable escapes what a terminal would obey, except for line ends and tabs.
func printable(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsGraphic(r) || r == '\n' || r == '\t' {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}

// cell returns text for a table. It adds quotes if the text could not be read back without them.
func cell(text string) string {
	if text == "" || text == "-" || text != strings.TrimSpace(text) || text[0] == '"' || strings.Contains(text, "  ") ||
		!utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}

// encodeJSON returns v as one line. Unlike package json, it escapes all that a terminal would obey.
func encodeJSON[T any](v T) ([]byte, error) {
	var plain bytes.Buffer
	e := json.NewEncoder(&plain)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	line := make([]byte, 0, plain.Len())
	for _, r := range strings.TrimSuffix(plain.String(), "\n") {
		if unicode.IsGraphic(r) {
			line = utf8.AppendRune(line, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			line = fmt.Appendf(line, `\u%04x`, unit)
		}
	}
	return line, err
}

// jsonTime returns t in UTC, or the zero time if RFC 3339 cannot express it. Other programs can store
// such times on a server.
func jsonTime(t time.Time) time.Time {
	if t = t.UTC(); t.Year() < 0 || t.Year() > 9999 {
		return time.Time{}
	}
	return t
}

func writeJSON[T any](w io.Writer, v T) error {
	line, err := encodeJSON(v)
	if err == nil {
		_, err = w.Write(append(line, '\n'))
	}
	return err
}

// shorten prepares a misplaced argument for an error. It leaves out passwords, and the middle of a
// long text.
func shorten(text string) string {
	text = serverurl.Redact(text)
	const keep = 80
	if r := []rune(text); len(r) > 2*keep {
		return string(r[:keep]) + "..." + string(r[len(r)-keep:])
	}
	return text
}

// count returns a number with its noun, as in "1 holder" or "2 holders".
func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// moment returns t in the local zone, and its distance from now.
func moment(t time.Time) string {
	return t.Local().Format(time.DateTime+" MST") + ", " + relative(t, time.Now())
}

// relative returns the distance of t from now, in two units at most, as in "3m12s ago" or "in 1d23h".
func relative(t, now time.Time) string {
	const day = 24 * time.Hour
	var text string
	switch d := t.Sub(now).Abs(); {
	case t.IsZero():
		return "-"
	case d < time.Second:
		return "now"
	case d < time.Hour:
		text = d.Truncate(time.Second).String()
	case d < day:
		text = fmt.Sprintf("%dh%dm", d/time.Hour, d%time.Hour/time.Minute)
	default:
		text = fmt.Sprintf("%dd%dh", d/day, d%day/time.Hour)
	}
	if t.After(now) {
		return "in " + text
	}
	return text + " ago"
}
