// Package testrun contains test.sh, which runs the tests of this module. Its own test checks that
// test.sh hides no failure.
package testrun

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestOneFailureIsRed(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: builds a test binary")
	}
	if os.Getenv("GOTESTSUM") == "" {
		t.Skip("GOTESTSUM is not set: make test-all does that")
	}
	const script, planted = "./test.sh", "./testdata/planted"
	for _, file := range []string{script, planted + "/planted_test.go"} {
		if _, err := os.Stat(file); err != nil { // makes go test's cache depend on the file
			t.Fatal(err)
		}
	}
	for failure, want := range map[string]string{
		"none":            "DONE 1 tests",
		"error":           "a rival got the lock",
		"exit":            "FAIL",
		"race in a child": "red: a data race",
		"skip":            "red: no test has passed",
	} {
		t.Run(failure, func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), script, planted, "-race", "-vet=off")
			cmd.Env = append(os.Environ(), "PLANTED_FAILURE="+failure, "PLANTED_MARKER="+filepath.Join(t.TempDir(), "marker"))
			out, err := cmd.CombinedOutput()
			if green := failure == "none"; green != (err == nil) || !strings.Contains(string(out), want) {
				t.Errorf("the run passed: %v, want %v and %q:\n%s", err == nil, green, want, out)
			}
		})
	}
}

func TestCountsTestsThatNeedLinux(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: needs bash")
	}
	for system, want := range map[string]bool{"linux": false, "darwin": true} {
		cmd := exec.CommandContext(t.Context(), "./test.sh", "./testdata/linuxonly")
		cmd.Env = append(os.Environ(), "GOOS="+system, "GOTESTSUM=true")
		out, _ := cmd.CombinedOutput() // red, since no test runs
		if strings.Contains(string(out), "DONE 1 more tests skipped") != want {
			t.Errorf("%s: want a count: %t\n%s", system, want, out)
		}
	}
}
