//go:build compat

// Package compat compares the working tree with each release. `make compat` runs it. It builds them all,
// and checks the promises of docs/reference/compatibility.md:
//
//   - apidiff finds no incompatible change in a public package.
//   - The help texts still list each subcommand, flag, exit code, variable and URL parameter. What these
//     mean, and the routes, are left to `make test`.
//   - A released report.json decodes. Each of its fields is still written in the same way, and so is each
//     field that a command prints with -json.
//   - On each backend, the versions refuse and wait for each other's locks, with growing tokens. So they do
//     with sharers and DoAll, and each skips a job that the other has done.
//   - Sharers of both versions hold a lock together, and count against the same limit. Neither holds up the other.
//   - On ZooKeeper, both work while empty directories vanish.
//   - On Redis and Redlock, a quarantine that one version has begun ends at the same time for both.
//   - On SQLite, Redis and etcd, each refuses a claim that is earlier than the other's.
//
// The releases come from the git history, and are kept under distlock/ in the user's cache directory.
package compat

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// releases has the commits that the working tree must be compatible with, oldest first.
var releases = []string{
	"b419b02d4b69fa2b47785c3544a3c09c97095663",
	"a91e0076ae944f93092b3b82cc730599efdd0247",
}

func TestMain(m *testing.M) { testbed.Main(m) }

func TestCompat(t *testing.T) {
	// With -race, the builds reuse the packages that the tests have compiled.
	t.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -race -buildvcs=false")
	t.Setenv("GORACE", "halt_on_error=1 atexit_sleep_ms=0")
	t.Setenv("GOWORK", "off")

	current := version{name: "current", source: "../../..", out: t.TempDir()}
	var earlier []version
	for i, commit := range releases {
		earlier = append(earlier, version{name: commit[:7], source: checkOut(t, current.source, commit), out: t.TempDir(), first: i == 0})
	}
	built := t.Run("build", func(t *testing.T) {
		for _, v := range append(earlier, current) {
			t.Run(v.name, v.build)
		}
	})
	if !built {
		return
	}
	for _, released := range earlier {
		t.Run(released.name, func(t *testing.T) {
			t.Run("API", func(t *testing.T) { testAPI(t, released, current) })
			t.Run("commands", func(t *testing.T) { testCommands(t, released, current) })
			t.Run("report", func(t *testing.T) { testReport(t, released, current) })
			t.Run("locks", func(t *testing.T) { testLocks(t, released, current) })
			t.Run("fences", func(t *testing.T) { testFences(t, released, current) })
			if !released.first {
				t.Run("JSON", func(t *testing.T) { testJSON(t, released, current) })
				t.Run("quarantines", func(t *testing.T) { testQuarantines(t, released, current) })
			}
		})
	}
}

// A version is a source tree of the module, and a directory for what is built from it.
type version struct {
	name, source, out string

	first bool // the first release, which has no sharers, DoAll, Open, quarantine or commands for operators
}

func (v version) file(name string) string { return filepath.Join(v.out, name) }

// build describes the API, and builds the programs distlock and worker. The worker's files come from the
// working tree, and the packages that they import from v.
func (v version) build(t *testing.T) {
	t.Parallel()
	run(t, v.source, apidiff, "-m", "-w", v.file("api"), "example.com/distlock")
	tags := "-tags=compat"
	if v.first {
		tags += ",firstrelease"
	}
	dir, err := filepath.Abs("worker")
	must(t, err)
	// go build ignores the constraints of files that are named as arguments.
	files, _ := run(t, dir, "go", "list", tags, "-f", `{{join .GoFiles " "}}`)
	var worker []string
	for file := range strings.FieldsSeq(files) {
		worker = append(worker, filepath.Join(dir, file))
	}
	for program, source := range map[string][]string{"distlock": {"./cmd/distlock"}, "worker": worker} {
		run(t, v.source, "go", append([]string{"build", tags, "-ldflags=-s -w", "-o", v.file(program)}, source...)...)
	}
}

// checkOut returns a directory with the source of a release. It is always the same one, since Go
// compiles a package again if its directory changes.
func checkOut(t *testing.T, repo, release string) string {
	if out, err := exec.Command("git", "-C", repo, "cat-file", "-e", release).CombinedOutput(); err != nil {
		t.Fatalf("the released commit %.7s is not in the git history; in a shallow clone, run `git fetch --unshallow`\ngit: %v\n%s", release, err, out)
	}
	cache, err := os.UserCacheDir()
	must(t, err)
	dir := filepath.Join(cache, "distlock", "release-"+release[:12])
	must(t, os.MkdirAll(filepath.Dir(dir), 0o755))
	temp, err := os.MkdirTemp(filepath.Dir(dir), "unpack-") //nolint:usetesting // Rename needs the same file system
	must(t, err)
	defer os.RemoveAll(temp)
	run(t, repo, "git", "archive", "--prefix=source/", "-o", filepath.Join(temp, "source.tar"), release)
	run(t, temp, "tar", "-xf", "source.tar")
	if err := os.Rename(filepath.Join(temp, "source"), dir); !errors.Is(err, os.ErrExist) { // another run was first
		must(t, err)
	}
	return dir
}

// run runs a program in dir. The program must succeed.
func run(t *testing.T, dir, program string, args ...string) (stdout, stderr string) {
	t.Helper()
	var out, errOut strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &out, &errOut
	if err := cmd.Run(); err != nil {
		t.Fatalf("%v in %s: %v\n%s%s", cmd, dir, err, &out, &errOut)
	}
	return out.String(), errOut.String()
}

var must = expect.NoError
