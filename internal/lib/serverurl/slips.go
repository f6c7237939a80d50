package serverurl

import (
	"fmt"
	"regexp"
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

// CutPassword returns text up to a password parameter. A wrong separator makes such a parameter a part of
// the path or the prefix, and nothing tells where it ends.
func CutPassword(text string) string {
	const name = "password"
	for i := range len(text) - len(name) + 1 {
		if end := i + len(name); strings.EqualFold(text[i:end], name) && strings.HasPrefix(strings.TrimSpace(text[end:]), "=") {
			return text[:end] + "=..."
		}
	}
	return text
}

// WithoutPasswords leaves out what may be the password of a URL or a key=value string in text.
func WithoutPasswords(text string) string {
	text = regexp.MustCompile(`(?i)://[^\s"/@:]*:\S*(password=)\S*@`).ReplaceAllString(text, "://...$1") // either side of the @ may be secret
	text = regexp.MustCompile(`://[^\s"/@:]*:\S*@`).ReplaceAllString(text, "://...@")
	const quoted, bare = `'(\\.|[^'])*'?`, `(\\+.|"\w|[^\s"])*` // any other " ends a quotation in text
	return regexp.MustCompile(`(?is)(password\s*=\s*)(`+quoted+`)?`+bare).ReplaceAllString(text, "$1...")
}
