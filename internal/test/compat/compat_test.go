//go:build compat

// Package compat compares the working tree with the releases. `make compat` runs it. It builds them all,
// and checks the promises of docs/reference/upgrading.md.
//
// The latest release has passed these checks against the earlier ones, so it stands for them all:
//
//   - apidiff finds no incompatible change in a public package.
//   - The help texts still list each subcommand, flag, exit code, variable and URL parameter. What these
//     mean, and the routes, are left to `make test`.
//   - Each field that a command prints with -json is still written in the same way.
//
// Stored data is checked against each release that has the feature:
//
//   - A released report.json decodes, and each of its fields is still written in the same way.
//   - On each backend, the versions refuse and wait for each other's locks, with growing tokens. So they do
//     with sharers and DoAll, and each skips a job that the other has done.
//   - Sharers of both versions hold a lock together, and count against the same limit. Neither holds up the other.
//   - Both versions share a job of Repeat, and neither runs a period that the other has settled.
//   - A fleet of all versions excludes, with writers, readers and semaphores.
//   - On ZooKeeper, both work while empty directories vanish.
//   - On PostgreSQL, both work in tables that either has created.
//   - On Redis and Redlock, a quarantine that one version has begun ends at the same time for both.
//   - On SQLite, PostgreSQL, Redis and etcd, each refuses a claim that is earlier than the other's.
//
// The releases come from the git history, and are kept under distlock/ in the user's cache directory.
package compat

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// releases has the commits that the working tree must be compatible with, from 0.1.0 on.
var releases = []string{
	"b419b02d4b69fa2b47785c3544a3c09c97095663",
	"a91e0076ae944f93092b3b82cc730599efdd0247",
	"a75b09c460427ad3c543dc95e160c9850b7ee39e",
	"87d1214e708196a3e6002f02361c3a792a26a468",
}

// A feature is the minor version of the release that has added it.
type feature int

const (
	sharing     feature = 2 // Shared and WithLimit
	doAll       feature = 2
	quarantines feature = 2
	pgxFences   feature = 2
	comparison  feature = 2 // a measured report under docs
	postgres    feature = 3 // as a backend
	repeat      feature = 3
)

func TestMain(m *testing.M) { testbed.Main(m) }

func TestCompat(t *testing.T) {
	// With -race, the builds reuse the packages that the tests have compiled.
	t.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -race -buildvcs=false")
	t.Setenv("GORACE", "halt_on_error=1 atexit_sleep_ms=0")
	t.Setenv("GOWORK", "off")

	current := version{name: "current", minor: len(releases) + 1, source: "../../..", out: t.TempDir()}
	var earlier []version
	for i, commit := range releases {
		earlier = append(earlier, version{name: fmt.Sprintf("0.%d.0", i+1), minor: i + 1, source: checkOut(t, current.source, commit), out: t.TempDir()})
	}
	latest := earlier[len(earlier)-1]
	built := t.Run("build", func(t *testing.T) {
		for _, v := range append(earlier, current) {
			t.Run(v.name, func(t *testing.T) {
				t.Parallel()
				v.buildWorker(t)
				if v == latest || v == current {
					run(t, v.source, apidiff, "-m", "-w", v.file("api"), "example.com/distlock")
					v.build(t, "distlock", "./cmd/distlock")
				}
			})
		}
	})
	if !built {
		return
	}
	t.Run("API", func(t *testing.T) { testAPI(t, latest, current) })
	t.Run("commands", func(t *testing.T) { testCommands(t, latest, current) })
	t.Run("JSON", func(t *testing.T) { testJSON(t, latest, current) })
	t.Run("report", func(t *testing.T) {
		eachRelease(t, earlier, func(t *testing.T, released version) { testReport(t, released, current) })
	})

	var wg sync.WaitGroup // the tests mostly wait, so t.Parallel would allow too few
	defer wg.Wait()
	start := func(name string, test func(*testing.T)) { wg.Go(func() { t.Run(name, test) }) }
	for _, backend := range []string{"redis", "redlock", "zookeeper", "etcd", "postgres"} {
		start("locks/"+backend, func(t *testing.T) { testLocks(t, backend, earlier, current) })
	}
	start("fences", func(t *testing.T) { testFences(t, earlier, current) })
	start("quarantines", func(t *testing.T) { testQuarantines(t, with(quarantines, earlier), current) })
}

// eachRelease runs a subtest for each release.
func eachRelease(t *testing.T, releases []version, test func(t *testing.T, released version)) {
	for _, v := range releases {
		t.Run(v.name, func(t *testing.T) { test(t, v) })
	}
}

// A version is a source tree of the module, and a directory for what is built from it.
type version struct {
	name, source, out string
	minor             int
}

func (v version) has(f feature) bool { return v.minor >= int(f) }

// with returns the versions that have a feature.
func with(f feature, versions []version) []version {
	return slices.DeleteFunc(slices.Clone(versions), func(v version) bool { return !v.has(f) })
}

func (v version) file(name string) string { return filepath.Join(v.out, name) }

// buildWorker builds the program worker. Its files come from the working tree, and the packages that they
// import from v.
func (v version) buildWorker(t *testing.T) {
	dir, err := filepath.Abs("worker")
	must(t, err)
	// go build ignores the constraints of files that are named as arguments.
	files, _ := run(t, dir, "go", "list", fmt.Sprint("-tags=compat,release", v.minor), "-f", `{{join .GoFiles " "}}`)
	var paths []string
	for file := range strings.FieldsSeq(files) {
		paths = append(paths, filepath.Join(dir, file))
	}
	v.build(t, "worker", paths...)
}

func (v version) build(t *testing.T, program string, source ...string) {
	run(t, v.source, "go", append([]string{"build", "-tags=compat", "-ldflags=-s -w", "-o", v.file(program)}, source...)...)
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
