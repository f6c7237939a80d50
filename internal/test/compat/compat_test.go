//go:build compat

// Package compat compares the working tree with the last release. `make compat` runs it. It builds both,
// and checks the promises of docs/compatibility.md:
//
//   - apidiff finds no incompatible change in a public package.
//   - The help texts still list each subcommand, flag, exit code and variable. What these mean, and the
//     routes, are left to `make test`.
//   - A released report.json decodes, and each of its fields is still written in the same way.
//   - On each backend, the versions refuse and wait for each other's locks, with growing tokens. So they do
//     with sharers and DoAll, and each skips a job that the other has done.
//   - On SQLite, Redis and etcd, each refuses a claim that is earlier than the other's.
//
// The release comes from the git history, and is kept under distlock/ in the user's cache directory.
package compat

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"example.com/distlock/internal/harness/testbed"
)

// release is the commit that the working tree must be compatible with.
const release = "b419b02d4b69fa2b47785c3544a3c09c97095663"

func TestMain(m *testing.M) { testbed.Main(m) }

func TestCompat(t *testing.T) {
	// With -race, the builds reuse the packages that the tests have compiled.
	t.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -race -buildvcs=false")
	t.Setenv("GORACE", "halt_on_error=1 atexit_sleep_ms=0")
	t.Setenv("GOWORK", "off")

	current := version{name: "current", source: "../../..", tags: "compat", out: t.TempDir()}
	released := version{name: "released", source: checkOut(t, current.source), tags: "compat,released", out: t.TempDir()}
	t.Run("API", func(t *testing.T) { testAPI(t, released, current) })

	built := t.Run("build", func(t *testing.T) {
		t.Run(released.name, released.build)
		t.Run(current.name, current.build)
	})
	if !built {
		return
	}
	t.Run("commands", func(t *testing.T) { testCommands(t, released, current) })
	t.Run("report", func(t *testing.T) { testReport(t, released, current) })
	t.Run("locks", func(t *testing.T) { testLocks(t, released, current) })
	t.Run("fences", func(t *testing.T) { testFences(t, released, current) })
}

// A version is a source tree of the module, its build tags, and a directory for what is built from it.
type version struct{ name, source, tags, out string }

func (v version) file(name string) string { return filepath.Join(v.out, name) }

// build builds the programs distlock and worker. The worker's files come from the working tree,
// and the packages that they import from v.
func (v version) build(t *testing.T) {
	t.Parallel()
	dir, err := filepath.Abs("worker")
	must(t, err)
	// go build ignores the constraints of files that are named as arguments.
	files, _ := run(t, dir, "go", "list", "-tags="+v.tags, "-f", `{{join .GoFiles " "}}`)
	var worker []string
	for file := range strings.FieldsSeq(files) {
		worker = append(worker, filepath.Join(dir, file))
	}
	for program, source := range map[string][]string{"distlock": {"./cmd/distlock"}, "worker": worker} {
		run(t, v.source, "go", append([]string{"build", "-tags=" + v.tags, "-ldflags=-s -w", "-o", v.file(program)}, source...)...)
	}
}

// checkOut returns a directory with the source of the release. It is always the same one, since Go
// compiles a package again if its directory changes.
func checkOut(t *testing.T, repo string) string {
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

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
