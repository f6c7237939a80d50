package main

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"example.com/distlock/internal/serverurl"
)

// This file is about names that were probably meant as a server or a pattern. A lock may really have such a name, so
// they keep working, except that distlock run stores no password.

var (
	errPasswordInName = errors.New("the name looks like a URL with a password; give the server with -server")
	errURLAsName      = errors.New("the name looks like a server's URL, but counts as a name; give the server with -server, or put -- before the name")
	errNamesRedacted  = errors.New("passwords in names are left out; other commands need the exact names, which -json shows")
)

// checkRunName refuses a name with a password, which the lock server would store and show to all its clients.
// literal says that -- stands before the name.
func checkRunName(env env, name string, literal bool) error {
	switch {
	case serverurl.HasClearPassword(name):
		return usageError("the name has a password, which the lock server would store; leave it out of the name, or give the server with -server")
	case literal:
	case serverurl.RedactName(name) != name:
		return usageError("%w, or put -- before a name that has no password", errPasswordInName)
	case serverurl.NamesServer(name):
		env.warn("run", errURLAsName)
	}
	return nil
}

// nameCell is cell for the name of a lock.
func nameCell(name string) string { return cell(serverurl.RedactName(name)) }

// hidePasswordsInLog is a ReplaceAttr function for the Client's log.
func hidePasswordsInLog(_ []string, a slog.Attr) slog.Attr {
	switch a.Key {
	case "name":
		return slog.String(a.Key, serverurl.RedactMessage(serverurl.RedactName(a.Value.String())))
	case "error":
		return slog.String(a.Key, serverurl.RedactMessage(a.Value.String()))
	}
	return a
}

// warnOfWildcard explains why a name with a * has matched nothing. list is the command to suggest.
func (a *operatorArgs) warnOfWildcard(list string) (warned bool) {
	start, _, found := strings.Cut(serverurl.RedactName(a.name), "*")
	if found {
		a.warn(fmt.Errorf("* is no wildcard, and case matters; for all names with this start, use distlock %s %q", list, start))
	}
	return found
}
