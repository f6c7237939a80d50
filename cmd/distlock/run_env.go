package main

import (
	"context"
	"net/url"
	"os"
	"slices"
	"strings"

	"example.com/distlock"
)

// The variables that the command gets.
const (
	nameVariable  = "DISTLOCK_NAME"
	tokenVariable = "DISTLOCK_TOKEN"
	outerVariable = "DISTLOCK_OUTER" // if runs are nested: the other names and tokens, as a URL query
)

// commandEnv returns the environment for a command that runs under lock.
func commandEnv(lock *distlock.Lock) []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		key, _, _ := strings.Cut(v, "=")
		return key == nameVariable || key == tokenVariable || key == outerVariable
	})
	if outer := callerLocks(); len(outer) > 0 {
		env = append(env, outerVariable+"="+outer.Encode())
	}
	return append(env, nameVariable+"="+lock.Name(), tokenVariable+"="+lock.Token().String())
}

// callerLocks returns the tokens, by name, of the runs that have started this one.
func callerLocks() url.Values {
	locks, _ := url.ParseQuery(os.Getenv(outerVariable)) // returns the valid parts
	if name := os.Getenv(nameVariable); name != "" {
		locks.Add(name, os.Getenv(tokenVariable))
	}
	return locks
}

// heldByCaller reports whether a run that has started this one holds the lock called name. The
// variables alone do not prove that: that run may have ended, or use another server.
func heldByCaller(ctx context.Context, client *distlock.Client, name string) (distlock.Info, bool) {
	tokens := callerLocks()[name]
	if len(tokens) == 0 {
		return distlock.Info{}, false
	}
	holders, _ := client.Holders(ctx, name) // none after an error, which the call for the lock will report
	for _, h := range holders {
		if slices.Contains(tokens, h.Token.String()) {
			return h, true
		}
	}
	return distlock.Info{}, false
}
