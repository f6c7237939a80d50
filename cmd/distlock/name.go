package main

import (
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strconv"
	"strings"

	"example.com/distlock/internal/lib/serverurl"
)

// This file is about names that were probably meant as a server or a pattern. A lock may really have such a name, so
// they keep working.

var (
	errPasswordInName = errors.New("the name looks like a URL with a password; give the server with -server")
	errURLAsName      = errors.New("the name looks like a server's URL, but counts as a name; give the server with -server, or put -- before the name")
)

// shownName returns name without the password that it may have. In a URL for redis-cli, that needs no colon.
func shownName(name string) string {
	if serverurl.WithoutPasswords(name) != name ||
		serverurl.NamesServer(name) && regexp.MustCompile(`(?is)(://.*:|^\W*(redis|redlock|valkey)).*@`).MatchString(name) {
		return shorten(name)
	}
	return name
}

// hidePasswords leaves the passwords out of a message. Only the quotes around a name tell where one with spaces ends.
func hidePasswords(text string) string {
	return serverurl.WithoutPasswords(regexp.MustCompile(`"(\\.|[^"\\])*"`).ReplaceAllStringFunc(text, func(quoted string) string {
		if name, err := strconv.Unquote(quoted); err == nil && shownName(name) != name {
			return strconv.Quote(shownName(name))
		}
		return quoted
	}))
}

// hidePasswordsInLog is a ReplaceAttr function for the Client's log.
func hidePasswordsInLog(_ []string, a slog.Attr) slog.Attr {
	switch a.Key {
	case "name":
		return slog.String(a.Key, shownName(a.Value.String()))
	case "error":
		return slog.String(a.Key, hidePasswords(a.Value.String()))
	}
	return a
}

// warnOfWildcard explains why a name with a * has matched nothing. list is the command to suggest.
func (a *operatorArgs) warnOfWildcard(list string) (warned bool) {
	start, _, found := strings.Cut(shownName(a.name), "*")
	if found {
		a.warn(fmt.Errorf("* is no wildcard, and case matters; for all names with this start, use distlock %s %q", list, start))
	}
	return found
}
