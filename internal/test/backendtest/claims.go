package backendtest

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/test/expect"
)

// SkipsOnly checks that listed names exactly the conformance cases that none of a backend's harnesses can run. The
// suite passes without such cases, so a lost capability or a misspelled method would otherwise go unnoticed.
// SkipsOnly calls only Capabilities, so the harnesses need no server.
func SkipsOnly(t testing.TB, listed []string, hs ...conformance.Harness) {
	t.Helper()
	var skipped []string
	for _, c := range conformance.Cases() {
		runs := func(h conformance.Harness) bool { return c.Applies(h.Capabilities()) && len(c.Missing(h)) == 0 }
		if slices.ContainsFunc(hs, runs) {
			continue
		}
		skipped = append(skipped, c.Name)
		if !slices.Contains(listed, c.Name) {
			t.Errorf("%s is skipped, but not listed: it needs a capability, or a method of the harness", c.Name)
		}
	}
	for _, name := range listed {
		if !slices.Contains(skipped, name) {
			t.Errorf("%s is listed as skipped, but it runs or does not exist", name)
		}
	}
}

// ClaimsAsDocumented checks a backend's column in the table of capabilities. The test must run in a folder at the top
// of the module.
func ClaimsAsDocumented(t testing.TB, c driver.Capabilities) {
	t.Helper()
	const path = "docs/internals/conformance.md"
	page, err := os.ReadFile("../" + path)
	expect.NoError(t, err)
	rows := make(map[string][]string) // by their first cell
	for line := range strings.Lines(string(page)) {
		cells := strings.Split(strings.Trim(line, "| \r\n"), " | ")
		rows[cells[0]] = cells
	}
	column := slices.Index(rows["field"], c.Backend)
	if column < 0 {
		t.Fatalf("%s has no column for %s", path, c.Backend)
	}
	mark := map[bool]string{true: "✓", false: "–"}
	for field, want := range map[string]string{
		"Fencing": mark[c.Fencing], "FIFO": mark[c.FIFO], "Push": mark[c.Push], "LockTTL": mark[c.LockTTL],
		"SharedSession": mark[c.SharedSession], "Sharing": mark[c.Sharing], "Inspect": mark[c.Inspect], "List": mark[c.List],
		"MinTTL": limitCell(c.MinTTL), "MaxTTL": limitCell(c.MaxTTL), "TTLQuantum": limitCell(c.TTLQuantum),
	} {
		if row := rows["`"+field+"`"]; len(row) <= column || row[column] != want {
			t.Errorf("%s must say %q for %s of %s", path, want, field, c.Backend)
		}
	}
}

// limitCell formats a limit of the TTL as the table does.
func limitCell(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d == 0:
		return "–"
	case d > day:
		return fmt.Sprintf("%d days", d/day)
	}
	return d.String()
}
