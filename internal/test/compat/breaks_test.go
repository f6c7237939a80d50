//go:build compat

package compat

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// breaks lists what the last release has, and is gone on purpose.
var breaks = []struct {
	gone string // as checkBreaks prints it; a field of JSON stands for its value and its own fields
	step string // what users must do, in the words of the changelog
}{}

// missing returns the items that only before has.
func missing(t *testing.T, before, after []string) []string {
	t.Helper()
	if len(before) == 0 {
		t.Fatal("found nothing to compare")
	}
	return slices.DeleteFunc(before, func(item string) bool { return slices.Contains(after, item) })
}

// partOf returns a function that matches an item, and the value and fields of an item of JSON.
func partOf(item string) func(string) bool {
	return regexp.MustCompile(`^` + regexp.QuoteMeta(item) + `($|[ .:[])`).MatchString
}

// checkBreaks checks that exactly the items in breaks are gone, and that the changelog has their steps.
func checkBreaks(t *testing.T, gone []string) {
	changelog := strings.Join(strings.Fields(string(readFile(t, filepath.Join(root, "CHANGELOG.md")))), " ")
	for _, b := range breaks {
		listed := partOf(b.gone)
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
