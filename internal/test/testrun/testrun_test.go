// Package testrun contains test.sh, which runs the tests of this module. Its own tests
// check that test.sh never hides a broken lock when it repeats a failed test.
package testrun

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/memserver"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	plantedDir  = "./testdata/planted"
	plantedTest = "example.com/distlock/internal/test/testrun/testdata/planted.TestPlanted"
)

// planted has the failures of the test in plantedDir, and the beginnings of the lines that must
// follow the summary.
var planted = map[string][]string{
	"ordinary":            {"flaky: " + plantedTest},
	"exclusion/counter":   {"red: two holders at once", "red: lost update"},
	"fencing/tokens-grow": {"red: tokens out of order"},
	"data race":           {"red: DATA RACE"},
	"leak":                {"red: a package failed outside of its tests"},
	"panic":               {"red: a package failed outside of its tests"},
	"exit":                {"red: a package failed outside of its tests"},
	"vanished":            {"red: " + plantedTest + "/x has not passed since it failed"},
}

// TestBrokenLock does nothing by itself. The planted test starts it, to run a case of the
// conformance suite on a backend without mutual exclusion.
func TestBrokenLock(t *testing.T) {
	for _, c := range conformance.Cases() {
		if c.Name == os.Getenv("PLANTED_FAILURE") {
			c.Run(t, separateStores{})
		}
	}
}

func TestRerun(t *testing.T) {
	needGotestsum(t)
	for name, lines := range planted {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, err := run(t, name, filepath.Join(t.TempDir(), "marker"))
			if green := err == nil; green != (name == "ordinary") {
				t.Errorf("the run passed: %v, want %v", green, !green)
			}
			_, end, _ := strings.Cut(out, "\nDONE ")
			for _, want := range lines {
				if !strings.Contains(end, "\n"+want) {
					t.Errorf("no line after the summary starts with %q", want)
				}
			}
			if t.Failed() {
				t.Log(out)
			}
		})
	}
}

// A repeated test must really run: a cached result proves nothing.
func TestRerunIsNotCached(t *testing.T) {
	needGotestsum(t)
	t.Parallel()
	marker := filepath.Join(t.TempDir(), "marker")
	for range 2 {
		if out, err := run(t, "ordinary", marker); err != nil || strings.Contains(out, "(cached)") {
			t.Errorf("%v\n%s", err, out)
		}
		if err := os.Remove(marker); err != nil {
			t.Fatal(err)
		}
	}
}

func needGotestsum(t *testing.T) {
	t.Helper()
	if os.Getenv("GOTESTSUM") == "" {
		t.Skip("GOTESTSUM is not set: make test does that")
	}
}

func run(t *testing.T, failure, marker string) (string, error) {
	t.Helper()
	const script = "./test.sh"
	for _, file := range []string{script, plantedDir + "/planted_test.go"} {
		if _, err := os.Stat(file); err != nil { // makes go test's cache depend on the file
			t.Fatal(err)
		}
	}
	suite, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), script, plantedDir, "-race", "-vet=off", "-run=^TestPlanted$")
	cmd.Env = append(os.Environ(), "PLANTED_FAILURE="+failure, "PLANTED_MARKER="+marker, "PLANTED_SUITE="+suite)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// separateStores gives each client its own store, so that clients do not exclude each
// other.
type separateStores struct{}

func (separateStores) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	l, err := memserver.New(memserver.NewStore(), nil, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func (separateStores) Capabilities() driver.Capabilities {
	d, err := memserver.NewDriver(memserver.NewStore(), nil)
	if err != nil {
		panic(err)
	}
	return d.Capabilities()
}
