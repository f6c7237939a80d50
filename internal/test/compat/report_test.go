//go:build compat

package compat

import (
	"encoding/json"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"example.com/distlock/bench"
)

const publishedReport = "docs/reference/comparison.json"

// droppedFields has the fields that only the reports of earlier releases have. Such a report opens without them.
var droppedFields = []string{"report.results[].code"}

// missingInReport lets both versions write a report that has all fields, and returns what the working tree
// does not write.
func missingInReport(t *testing.T, released, current version) []string {
	return missingFields(t, released.fullReport(t), current.fullReport(t))
}

func (v version) fullReport(t *testing.T) string {
	report, _ := run(t, ".", v.file("worker"), "report")
	return report
}

// missingInStoredReports returns what the working tree loses when it opens the reports of the releases: one that has
// all fields, and the published one. Users keep reports for longer than they run a release.
func missingInStoredReports(t *testing.T, releases []version) (gone []string) {
	for _, v := range releases {
		if v.has(fullReports) {
			gone = append(gone, reopen(t, "the full report of "+v.name, v.fullReport(t))...)
		}
		if v.report != "" {
			stored := readFile(t, filepath.Join(v.source, v.report))
			gone = append(gone, reopen(t, "the published report of "+v.name, string(stored))...)
		}
	}
	for _, field := range droppedFields {
		gone = slices.DeleteFunc(gone, partOf(field))
	}
	return gone
}

// reopen decodes a report.json, and writes it in each format. It returns the fields that this has lost, since
// Unmarshal skips those that it does not know.
func reopen(t *testing.T, name, stored string) []string {
	var r bench.Report
	if err := json.Unmarshal([]byte(stored), &r); err != nil {
		t.Fatalf("%s does not open: %v", name, err)
	}
	written := map[string]string{}
	for format, write := range map[string]func(io.Writer) error{
		"a summary": r.WriteSummary, "text": r.WriteTerminal, "Markdown": r.WriteMarkdown, "HTML": r.WriteHTML, "JSON": r.WriteJSON,
	} {
		var out strings.Builder
		if err := write(&out); err != nil || out.Len() == 0 {
			t.Fatalf("%s as %s: got %d bytes and the error %v", name, format, out.Len(), err)
		}
		written[format] = out.String()
	}
	return missingFields(t, stored, written["JSON"])
}

func missingFields(t *testing.T, before, after string) []string {
	return missing(t, fields("report", []byte(before)), fields("report", []byte(after)))
}

// A reader must be able to check out the code that was measured. A rebase or a squash after make readme
// would replace its commit. The test is in this package because no other may need the history.
func TestPublishedCommitIsInTheHistory(t *testing.T) {
	var report bench.Report
	must(t, json.Unmarshal(readFile(t, filepath.Join(root, publishedReport)), &report))
	rev := report.Setup.Revision
	if out, err := exec.Command("git", "merge-base", "--is-ancestor", rev, "HEAD").CombinedOutput(); err != nil {
		t.Errorf("the published figures are from commit %s, which is not in the history of HEAD; "+
			"run `git fetch --unshallow` in a shallow clone, and otherwise `make readme` (%v)\n%s", rev, err, out)
	}
}
