//go:build compat

package compat

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// commands lists what the help texts of distlock offer.
func commands(t *testing.T, v version) []string {
	help := func(args ...string) string {
		stdout, stderr := run(t, ".", v.file("distlock"), args...)
		return stdout + stderr
	}
	var all []string
	for _, command := range find(`(?m)^  ([a-z-]+) `, help("help")) {
		text := help(command, "-h")
		all = append(all, "distlock "+command)
		for kind, pattern := range map[string]string{
			"boolean flag":      `(?m)^  (-[\w-]+)(?:\t|$)`,
			"flag with a value": `(?m)^  (-[\w-]+) `,
			"exit code":         `(?m)^ +(\d+)  `,
			"variable":          `(DISTLOCK_\w+)`,
		} {
			for _, name := range find(pattern, text) {
				all = append(all, fmt.Sprintf("distlock %s: %s %s", command, kind, name))
			}
		}
	}
	for _, names := range find(`(?m)^  (\w+(?:, \w+)*)(?:  |$)`, help("help", "urls")) {
		for name := range strings.SplitSeq(names, ", ") {
			all = append(all, "the URL parameter "+name)
		}
	}
	return all
}

// find returns the first group of each match.
func find(pattern, text string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	return found
}
