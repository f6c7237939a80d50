//go:build linux || darwin

package main

import (
	"regexp"
	"strings"
	"testing"
)

// An unset variable must not choose a default, least of all another server.
func TestEmptyFlagsAreRefused(t *testing.T) {
	t.Setenv(serverVariable, redisURL(t))
	for command, rest := range map[string]string{
		"run": "job -- true", "list": "", "inspect": "job", "unlock": "job", "forget": "job", "check": "",
		"bench": "-backends none -out=", "demo": "none",
	} {
		_, help, _ := program(t.Context(), "help", command)
		for _, flag := range regexp.MustCompile(`(?m)^  (-[\w-]+) `).FindAllStringSubmatch(help, -1) {
			if flag[1] == "-out" { // its help gives the empty value a meaning
				continue
			}
			for _, empty := range []string{"", " "} {
				args := append([]string{command, flag[1], empty}, strings.Fields(rest)...)
				if code, _, errs := program(t.Context(), args...); code != exitUsage || !strings.Contains(errs, "flag "+flag[1]) {
					t.Errorf("%q: exit code %d, want %d and the name of the flag\n%s", args, code, exitUsage, errs)
				}
			}
		}
	}
}
