package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const moduleRoot = "../../.."

// If this test fails after a change to the code, put the same bug into the new code. Then check
// it with `make mutants RUN=name`.
func TestListFitsTheCode(t *testing.T) {
	sources := make(map[string]string) // of the tests, by package
	for i, m := range all {
		if m.bug == "" || len(m.edits) == 0 || slices.ContainsFunc(all[:i], func(o mutant) bool { return o.name == m.name }) {
			t.Errorf("%s: a mutant needs a description, an edit and a name of its own", m.name)
		}
		if _, err := m.apply(moduleRoot); err != nil {
			t.Errorf("%s: %v", m.name, err)
		}
		if _, ok := sources[m.pkg]; !ok {
			sources[m.pkg] = readTests(t, m.pkg)
		}
		test, _, _ := strings.Cut(m.test, "/")
		_, body, found := strings.Cut(sources[m.pkg], "\nfunc "+test+"(t *testing.T) {")
		if !found {
			t.Errorf("%s: %s has no %s", m.name, m.pkg, test)
		}
		if strings.HasPrefix(strings.TrimSpace(body), "tier.Slow(") && test != "TestMySQL" {
			t.Errorf("%s: %s is marked as slow, so .ci/run would miss this bug", m.name, test)
		}
	}
}

func readTests(t *testing.T, pkg string) string {
	files, err := filepath.Glob(filepath.Join(moduleRoot, pkg, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var source strings.Builder
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		source.Write(data)
	}
	return source.String()
}
