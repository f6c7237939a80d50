package serverurl

import (
	"fmt"
	"strings"
	"unicode"
)

// This file is about URLs that are valid, but probably not what the user has meant. They must keep
// their meaning, since running programs share locks through them. No warning repeats a value, which
// may have a password after such a slip.

const otherLocks = "this client can hold a lock at the same time as clients with the correct URL"

// warnOfSlips reports what would silently choose other locks or another password. empty has the
// parameters without a value, and fragment is what follows a #.
func (u *URL) warnOfSlips(empty map[string]bool, fragment string) {
	warn := func(format string, args ...any) { u.Warn(fmt.Errorf(format, args...)) }
	for _, name := range []string{"prefix", "db"} {
		if empty[name] {
			warn("%s is empty and has no effect; if a variable is not set, %s", name, otherLocks)
		}
	}
	if u.twoDatabases() {
		warn("has two databases, and db overrides the path; if that is a slip, %s", otherLocks)
	}
	for _, part := range [][2]string{{"prefix", u.Param("prefix")}, {"path", u.Path}} {
		if slip := slipIn(part[1]); slip != "" {
			warn("the %s %s; if that is a slip, %s", part[0], slip, otherLocks)
		}
	}
	if fragment != "" && (len(u.params) > 0 || strings.Contains(fragment, "=")) {
		warn("all that follows # is ignored; in a password or prefix, write # as %%23")
	}
	for _, password := range []string{u.password, u.Param("sentinel_password")} {
		if strings.ContainsAny(password, "${<") && matches(`^(?-i:\$[A-Z_]+|\$\{.*\}|\$\(\w+\)|\{\{.*\}\}|<[A-Za-z_ -]+>)$`, password) {
			warn("a password looks like a variable or placeholder that was not replaced")
		}
	}
}

// slipIn describes what is odd about a prefix or path, or returns "".
func slipIn(value string) string {
	switch {
	case strings.ContainsAny(value, "\"'`“”‘’"):
		return "includes quotes"
	case strings.Contains(value, "=") && matches(`[,;?&\s]\s*[\w-]+\s*=`, value):
		return "includes what looks like a parameter, but only ? begins the parameters, and only & separates them"
	case strings.ContainsAny(value, "${%<") && matches(variable, value):
		return "includes a variable or placeholder that was not replaced"
	case strings.ContainsFunc(value, unicode.IsControl), strings.HasSuffix(value, ","), strings.HasSuffix(value, ";"):
		return "includes a stray separator or control character"
	}
	return ""
}
