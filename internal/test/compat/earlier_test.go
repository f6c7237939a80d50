//go:build compat

package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
)

// A feature is something that the first releases lack.
type feature int

const (
	sharing   feature = iota // Shared and WithLimit
	pgxFences                // package pgxfence
	postgres                 // as a backend
	repeat
	fullReports // a package bench that compiles with the dependencies of the last release
)

// An earlierRelease came before the last one. Its processes may no longer work beside the working tree's,
// but what it has stored must still open.
type earlierRelease struct {
	name, commit string
	worker       string    // the commit that has its worker, if that is not its own
	tag          string    // the build tag that leaves out the files of that worker which it cannot compile
	report       string    // the path of its published report, if it has one
	lacks        []feature // what its worker cannot store
}

const commit050 = "9a7120dc5f9e9df6de2a588fff043352f89c93bd"

// earlierReleases lists them all, the oldest first.
var earlierReleases = []earlierRelease{
	{
		name: "0.1.0", commit: "b419b02d4b69fa2b47785c3544a3c09c97095663", worker: commit050, tag: "release1",
		lacks: []feature{sharing, pgxFences, postgres, repeat},
	},
	{
		name: "0.2.0", commit: "a91e0076ae944f93092b3b82cc730599efdd0247", worker: commit050, tag: "release2",
		report: "docs/comparison.json", lacks: []feature{postgres, repeat, fullReports},
	},
	{name: "0.3.0", commit: "a75b09c460427ad3c543dc95e160c9850b7ee39e", worker: commit050, report: publishedReport},
	{name: "0.4.0", commit: "87d1214e708196a3e6002f02361c3a792a26a468", worker: commit050, report: publishedReport},
	{name: "0.5.0", commit: commit050, report: publishedReport},
}

// checkOut returns the release as a version. It is built with the dependencies of the last release, since
// its own would take minutes to compile.
func (r earlierRelease) checkOut(t *testing.T, last version, out string) version {
	must(t, os.Mkdir(out, 0o755))
	v := version{
		name: r.name, source: checkOut(t, r.commit), out: out,
		goMod: filepath.Join(last.source, "go.mod"), tag: r.tag, report: r.report, lacks: r.lacks,
	}
	v.workerSource = v.source
	if r.worker != "" {
		v.workerSource = checkOut(t, r.worker)
	}
	return v
}

// withoutReports returns an overlay for the go command, with which the worker in dir does not import package bench.
func withoutReports(t *testing.T, dir string) (overlay string) {
	const source = `package main

import "io"

func fullReport() interface{ WriteJSON(io.Writer) error } { panic("this worker writes no report") }
`
	temp := t.TempDir()
	stub, overlay := filepath.Join(temp, "report.go"), filepath.Join(temp, "overlay.json")
	must(t, os.WriteFile(stub, []byte(source), 0o644))
	text, err := json.Marshal(map[string]map[string]string{"Replace": {filepath.Join(dir, "report.go"): stub}})
	must(t, err)
	must(t, os.WriteFile(overlay, text, 0o644))
	return overlay
}

func (v version) has(f feature) bool { return !slices.Contains(v.lacks, f) }

// testEarlierData lets the earlier releases store locks and marks, the oldest first, on servers that no later
// one has used. Only then does the working tree open them.
func testEarlierData(t *testing.T, backend string, addrs []string, earlier []version, current version) {
	var checks []func()
	for _, v := range earlier {
		addrs := addrs
		if backend == "postgres" {
			if !v.has(postgres) {
				continue
			}
			addrs = []string{addrs[0] + "&schema=" + newSchema(t, addrs[0])} // so that each release creates tables
		}
		check := store(t, backend, v, v.start(t, "locks", backend, addrs))
		checks = append(checks, func() {
			t.Logf("the data of %s", v.name)
			check(current.start(t, "locks", backend, addrs))
		})
	}
	for _, check := range checks {
		check()
	}
}

// store lets writer, a process of v, store all that it can. It returns a function which checks that a reader honors it.
func store(t *testing.T, backend string, v version, writer *process) (check func(reader *process)) {
	var marks []string
	for _, suffix := range nameSuffixes {
		name := newName(t, suffix)
		writer.expect("ran", "once %q", name)
		marks = append(marks, name)
	}

	start := time.Now().Add(-time.Hour).Unix()
	in := func(job string, period int) string { return fmt.Sprintf("repeat %q %d %d", job, start, period) }
	begun, done := testbed.Name(t)+"/{ä} 100%:", testbed.Name(t)+"/{ä} 100%:"
	if v.has(repeat) {
		writer.expect("[]", "%s", in(begun, 0))
		writer.expect("[]", "%s", in(done, 0))
		writer.expect("[1]", "%s", in(done, 1))
	}

	held := map[string]string{} // the token for each name
	for _, suffix := range nameSuffixes {
		name := newName(t, suffix)
		held[name] = writer.ask("lock %q", name)
	}
	if v.has(sharing) && queues(backend) {
		for _, limit := range []string{"2", "none"} {
			name := testbed.Name(t)
			writer.expect("ok", "limit %s", limit)
			held[name] = writer.ask("lock %q", name)
		}
	}

	return func(reader *process) {
		reader.ask("lock %q", testbed.Name(t)) // waits for the short pause on a Redis that has just started
		for _, name := range marks {
			reader.expect("skipped", "once %q", name)
		}
		if v.has(repeat) {
			reader.expect("[1]", "%s", in(begun, 1)) // a new job would run nothing
			reader.expect("[]", "%s", in(done, 1))
			reader.expect("[2]", "%s", in(done, 2))
		}
		for name, stored := range held {
			refused(t, reader, name)
			reader.expect(stored, "force %q", name)
			after(t, reader.ask("lock %q", name), token(t, stored))
		}
	}
}
