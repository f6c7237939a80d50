package conformance_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"example.com/distlock/conformance"
)

// With -v, TestCases lists all cases with their rules.
func TestCases(t *testing.T) {
	cases := conformance.Cases()
	if len(cases) < 60 {
		t.Errorf("%d cases, want at least 60", len(cases))
	}
	form := regexp.MustCompile(`^[a-z]+/[a-z][a-z0-9-]*$`)
	names, areas := map[string]bool{}, map[string]int{}
	for _, c := range cases {
		fmt.Fprintf(t.Output(), "%s: %s\n", c.Name, c.Rule)
		if !form.MatchString(c.Name) {
			t.Errorf("name %q, want area/case", c.Name)
		}
		if names[c.Name] {
			t.Errorf("two cases have the name %q", c.Name)
		}
		names[c.Name] = true
		areas[c.Area()]++
		if len(c.Rule) < 20 || c.Rule[len(c.Rule)-1] != '.' {
			t.Errorf("case %q: rule %q is not a sentence", c.Name, c.Rule)
		}
	}
	for _, area := range []string{
		"exclusion", "waiting", "fairness", "loss", "fencing", "names", "ttl", "reentry", "sharing", "all", "errors", "inspect", "once", "list", "lead", "load", "close", "driver", "capabilities",
	} {
		if areas[area] < 3 {
			t.Errorf("area %q has %d cases", area, areas[area])
		}
		delete(areas, area)
	}
	for area := range areas {
		t.Errorf("unknown area %q", area)
	}
}

// TestEveryCaseRuns checks that each case runs on at least one backend in the tests of this
// package. Otherwise nothing would test the case itself.
func TestEveryCaseRuns(t *testing.T) {
	hs := []conformance.Harness{newExample(t)}
	for _, k := range kinds {
		hs = append(hs, newMemory(k))
	}
	runs := map[string]bool{}
	for _, h := range hs {
		for _, c := range conformance.CasesFor(h) {
			runs[c.Name] = true
		}
	}
	for _, c := range conformance.Cases() {
		if !runs[c.Name] {
			t.Errorf("case %q runs on no backend", c.Name)
		}
	}
}

// TestNotRun checks what Run logs for a harness without optional interfaces.
func TestNotRun(t *testing.T) {
	bare := struct{ conformance.Harness }{newExample(t)}
	got := conformance.NotRun(bare)
	for _, want := range []string{
		fmt.Sprintf("%d of %d cases did not run\n", len(conformance.Cases())-len(conformance.CasesFor(bare)), len(conformance.Cases())),
		"need a harness that implements DriverOpener:\n", "\tdriver/release-checks-the-owner\n",
		"loss/deadline-counts-from-the-request\n",
		"need a harness that implements Restarter:\n", "need a backend that claims FIFO:\n", "1 need a backend that claims no Fencing:\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the log does not contain %q:\n%s", want, got)
		}
	}
	for _, c := range conformance.CasesFor(bare) {
		if strings.Contains(got, c.Name+"\n") {
			t.Errorf("%s is in the log although it can run", c.Name)
		}
	}
}
