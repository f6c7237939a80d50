//go:build compat

package compat

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// breaks lists what is gone on purpose.
var breaks = []struct {
	gone string // as checkBreaks prints it; a field of JSON stands for its value and its own fields
	step string // what users must do, in the words of the changelog
}{
	{"report.results[].code", "report.json no longer has `results[].code`. Remove that field from scripts that read it."},
	{`distlock check -json on stock nodes: .findings[].level = "warning"`, stockRedisIsFit},
	{`distlock check -json on stock nodes: .verdict = "dangerous"`, stockRedisIsFit},
	{"distlock check -json on stock nodes: the exit code 3", stockRedisIsFit},
}

const stockRedisIsFit = "`distlock check` finds a stock Redis fit for locks."

// missing returns the items that only before has.
func missing(t *testing.T, before, after []string) []string {
	t.Helper()
	if len(before) == 0 {
		t.Fatal("found nothing to compare")
	}
	return slices.DeleteFunc(before, func(item string) bool { return slices.Contains(after, item) })
}

// checkBreaks checks that exactly the items in breaks are gone, and that the changelog has their steps.
func checkBreaks(t *testing.T, gone []string) {
	changelog := strings.Join(strings.Fields(string(readFile(t, filepath.Join(root, "CHANGELOG.md")))), " ")
	for _, b := range breaks {
		listed := regexp.MustCompile(`^` + regexp.QuoteMeta(b.gone) + `($|[ .:[])`).MatchString
		if !slices.ContainsFunc(gone, listed) {
			t.Errorf("%s is not gone; remove it from the table breaks", b.gone)
		}
		if b.step == "" || !strings.Contains(changelog, b.step) {
			t.Errorf("CHANGELOG.md lacks the upgrade step for %s: %q", b.gone, b.step)
		}
		gone = slices.DeleteFunc(gone, listed)
	}
	slices.Sort(gone)
	for _, item := range slices.Compact(gone) {
		t.Errorf("%s is gone; restore it, or add it to the table breaks", item)
	}
}
