//go:build compat

package compat

import (
	"encoding/json"
	"os"
	"os/exec"
	"testing"

	"example.com/distlock/bench"
)

// A reader must be able to check out the code that was measured. A rebase or a squash after make readme
// would replace its commit. The test is in this package because no other may need the history.
func TestPublishedCommitIsInTheHistory(t *testing.T) {
	data, err := os.ReadFile("../../../docs/reference/comparison.json")
	must(t, err)
	var report bench.Report
	must(t, json.Unmarshal(data, &report))
	rev := report.Setup.Revision
	if out, err := exec.Command("git", "merge-base", "--is-ancestor", rev, "HEAD").CombinedOutput(); err != nil {
		t.Errorf("the published figures are from commit %s, which is not in the history of HEAD; "+
			"run `git fetch --unshallow` in a shallow clone, and otherwise `make readme` (%v)\n%s", rev, err, out)
	}
}
