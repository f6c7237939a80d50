//go:build mutants

package main

import (
	"flag"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"
)

var only = flag.String("mutants", "", "try only the mutants whose names match this `regexp`")

func TestMutants(t *testing.T) {
	selected, err := regexp.Compile(*only)
	if err != nil {
		t.Fatal(err)
	}
	r := newRunner(t.TempDir(), 2*time.Minute)
	start, tried, count := time.Now(), 0, make(map[verdict]int)
	for _, m := range all {
		if !selected.MatchString(m.name) {
			continue
		}
		began := time.Now()
		v, output := r.try(t.Context(), m)
		tried++
		count[v]++
		fmt.Printf("%-8s %-42s %5.1fs  %s\n", v, m.name, time.Since(began).Seconds(), m.test)
		if v != caught {
			t.Errorf("%s: %s\n%s", m.name, m.bug, shorten(output))
		} else if testing.Verbose() {
			t.Log(shorten(output))
		}
	}
	if tried == 0 {
		t.Fatalf("no mutant's name matches %q", *only)
	}
	fmt.Printf("%d mutants in %v: %d caught, %d survived, %d broken\n",
		tried, time.Since(start).Round(time.Second), count[caught], count[survived], count[broken])
}

// shorten keeps both ends of a test's output. A mutant can make a test print in an endless loop.
func shorten(output string) string {
	const part = 4 << 10
	if len(output) <= 2*part {
		return output
	}
	return output[:part] + "\n[...]\n" + output[len(output)-part:]
}

// Only a test that passes without the mutant, and fails with it, has caught it.
func TestVerdicts(t *testing.T) {
	const pkg = "./internal/test/mutants/testdata/sample"
	r := newRunner(t.TempDir(), 2*time.Second)
	for _, c := range []struct {
		test, answer string
		want         verdict
		why          string
	}{
		{"TestAnswer", `"wrong"`, caught, "--- FAIL"},
		{"TestAnswer/checked", `"wrong"`, caught, "--- FAIL"},
		{"TestAnswer/unchecked", `"wrong"`, survived, "--- PASS"},
		{"TestAnswer", `undefined`, broken, "the build fails"},
		{"TestAnswer", `"skip"`, broken, "skipped"},
		{"TestAnswer", `"hang"`, broken, "timed out"},
		{"TestAnswer", `"exit"`, broken, "outside of the test"},
		{"TestAnswer/missing", `"wrong"`, broken, "does not exist"},
		{"TestAlwaysFails", `"wrong"`, broken, "without the mutant"},
	} {
		m := mutant{pkg: pkg, test: c.test, edits: []edit{{file: pkg + "/sample_test.go", old: `answer = "right"`, new: "answer = " + c.answer}}}
		if v, output := r.try(t.Context(), m); v != c.want || !strings.Contains(output, c.why) {
			t.Errorf("%s with %s: %s, want %s and %q:\n%s", c.test, c.answer, v, c.want, c.why, output)
		}
	}
}
