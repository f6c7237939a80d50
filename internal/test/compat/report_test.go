//go:build compat

package compat

import (
	"encoding/json"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"example.com/distlock/bench"
)

const publishedReport = "docs/reference/comparison.json"

// publishers has the commits of the releases whose published reports must still open. Users keep reports for
// longer than they run a release.
var publishers = map[string]string{
	"0.4.0":     "87d1214e708196a3e6002f02361c3a792a26a468",
	releaseName: releaseCommit,
}

// missingInReport lets both versions write a report that has all fields, and returns what the working tree
// does not write, or loses when it opens that of the release.
func missingInReport(t *testing.T, released, current version) []string {
	before, _ := run(t, ".", released.file("worker"), "report")
	after, _ := run(t, ".", current.file("worker"), "report")
	return append(missingFields(t, before, after), reopen(t, "the full report of "+released.name, before)...)
}

// missingInPublishedReports returns what the working tree loses when it opens the published reports.
func missingInPublishedReports(t *testing.T) (gone []string) {
	for name, commit := range publishers {
		needCommit(t, commit)
		stored, _ := run(t, root, "git", "show", commit+":"+publishedReport)
		gone = append(gone, reopen(t, "the published report of "+name, stored)...)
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
