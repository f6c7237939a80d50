//go:build mutants

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// A verdict says what became of a mutant.
type verdict string

const (
	caught   verdict = "caught"
	survived verdict = "SURVIVED"
	broken   verdict = "BROKEN" // the trial says nothing about the test
)

// A runner tries mutants, one at a time.
type runner struct {
	dir     string        // for overlays and test binaries
	timeout time.Duration // of one test

	binaries map[string]string  // without a mutant, by package
	passed   map[[2]string]bool // without a mutant, by package and test
}

func newRunner(dir string, timeout time.Duration) *runner {
	return &runner{dir: dir, timeout: timeout, binaries: make(map[string]string), passed: make(map[[2]string]bool)}
}

// try returns the verdict on m, and the output that shows why.
func (r *runner) try(ctx context.Context, m mutant) (verdict, string) {
	if err := r.checkOriginal(ctx, m); err != nil {
		return broken, "without the mutant: " + err.Error()
	}
	overlay, binary := filepath.Join(r.dir, "overlay.json"), filepath.Join(r.dir, "mutant.test")
	if err := m.writeOverlay(moduleRoot, overlay); err != nil {
		return broken, err.Error()
	}
	if err := build(ctx, m.pkg, binary, "-overlay="+overlay); err != nil {
		return broken, err.Error()
	}
	switch passed, output, err := r.run(ctx, binary, m); {
	case err != nil:
		return broken, err.Error()
	case passed:
		return survived, output
	default:
		return caught, output
	}
}

// checkOriginal returns an error unless the test of m passes without the mutant.
func (r *runner) checkOriginal(ctx context.Context, m mutant) error {
	key := [2]string{m.pkg, m.test}
	if r.passed[key] {
		return nil
	}
	binary, ok := r.binaries[m.pkg]
	if !ok {
		binary = filepath.Join(r.dir, fmt.Sprintf("original-%d.test", len(r.binaries)))
		if err := build(ctx, m.pkg, binary); err != nil {
			return err
		}
		r.binaries[m.pkg] = binary
	}
	passed, output, err := r.run(ctx, binary, m)
	if err == nil && !passed {
		err = errors.New("the test fails:\n" + output)
	}
	r.passed[key] = passed
	return err
}

// build compiles the tests of pkg. That is faster without optimizations and symbols.
func build(ctx context.Context, pkg, binary string, flags ...string) error {
	cmd := exec.CommandContext(ctx, "go", "test", "-c", "-vet=off", "-gcflags=-N -l", "-ldflags=-s -w", "-o", binary)
	cmd.Args = append(append(cmd.Args, flags...), pkg)
	cmd.Dir = moduleRoot
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("the build fails: %w\n%s", err, output)
	}
	return nil
}

// run runs the test of m. It returns an error unless the test has passed or failed by itself.
func (r *runner) run(ctx context.Context, binary string, m mutant) (passed bool, output string, err error) {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(m.test), "/", "$/^") + "$"
	cmd := exec.CommandContext(ctx, binary, "-test.v", "-test.run="+pattern, "-test.timeout="+r.timeout.String())
	cmd.Dir = filepath.Join(moduleRoot, m.pkg)
	cmd.Env = append(os.Environ(),
		"DISTLOCK_REQUIRE_SERVERS=0", // a missing server must not fail the test
		"RAPID_NOFAILFILE=true",      // rapid would write into the working tree
		"RAPID_SHRINKTIME=1ms",
	)
	data, exit := cmd.CombinedOutput()
	output = string(data)
	ended := func(how string) bool { return strings.Contains(output, "--- "+how+": "+m.test+" (") }
	switch {
	case strings.Contains(output, "panic: test timed out"):
		return false, "", fmt.Errorf("the test timed out:\n%s", output)
	case ended("FAIL"):
		return false, output, nil
	case ended("PASS") && exit == nil:
		return true, output, nil
	case exit != nil:
		return false, "", fmt.Errorf("the binary failed outside of the test: %w\n%s", exit, output)
	}
	return false, "", fmt.Errorf("the test is skipped or does not exist:\n%s", output)
}
