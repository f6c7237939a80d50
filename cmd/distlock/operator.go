package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/serverurl"
)

// exitNothing is the exit code of unlock and forget if they have removed nothing.
const exitNothing = 3

// operatorArgs are the arguments that list, inspect, unlock and forget have in common.
type operatorArgs struct {
	flags  *flag.FlagSet
	server string
	json   bool
	name   string         // or prefix
	warn   func(error)    // set by parse
	url    *serverurl.URL // set by connect
	driver driver.Driver  // set by connect
}

// newOperatorArgs defines the common flags. help and exitCodes surround the flags in the usage.
func newOperatorArgs(command, help, exitCodes string) *operatorArgs {
	a := &operatorArgs{flags: flag.NewFlagSet("distlock "+command, flag.ContinueOnError)}
	a.flags.Usage = func() {
		_, _ = io.WriteString(a.flags.Output(), help+"\n")
		a.flags.PrintDefaults()
		fmt.Fprintf(a.flags.Output(), "\nThe exit code is\n  0  success\n  1  the lock server has refused the request, or has not answered within 4 s\n  2  the arguments are invalid\n%s", exitCodes)
	}
	a.flags.Var((*textFlag)(&a.server), "server", serverUsage)
	a.flags.BoolVar(&a.json, "json", false, "print JSON")
	return a
}

// parse parses the flags, before and after the name, which may be missing.
func (a *operatorArgs) parse(env env, args []string) error {
	a.warn = func(err error) { env.warn(strings.TrimPrefix(a.flags.Name(), "distlock "), err) }
	if err := parseFlags(env, a.flags, args); err != nil || a.flags.NArg() == 0 {
		return err
	}
	rest := a.flags.Args()
	a.name = rest[0]
	if err := parseFlags(env, a.flags, rest[1:]); err != nil {
		return err
	}
	if a.flags.NArg() > 0 {
		return usageError("more than one name; quote a name with spaces, and give the server with -server")
	}
	if slices.Contains(args[:len(args)-len(rest)], "--") {
		return nil
	}
	if serverurl.HasPassword(a.name) {
		return usageError("%w, or put -- before the name", errPasswordInName)
	}
	if serverurl.NamesServer(a.name) || serverurl.RedactName(a.name) != a.name {
		a.warn(errURLAsName)
	}
	if name, err := strconv.Unquote(a.name); err == nil && name != "" && cell(name) == a.name { // copied from a list
		a.name = name
	}
	return nil
}

// parseWithName is parse for a command that needs a name.
func (a *operatorArgs) parseWithName(env env, args []string) error {
	err := a.parse(env, args)
	if err == nil && a.name == "" {
		return usageError("the name is missing: %s [flags] name", a.flags.Name())
	}
	return err
}

// connect opens a Client, and makes the first call with it. Both together take answerTimeout at most.
// Unless connect fails, the caller must close the Client.
func (a *operatorArgs) connect(ctx context.Context, first func(context.Context, *distlock.Client) error) (*distlock.Client, error) {
	u, err := parseServer(a.server)
	if err != nil {
		return nil, operatorError(err)
	}
	a.url, u.Visitor = u, true
	u.OnWarning(a.warn)
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	client, d, err := connectOperator(ctx, u)
	if err != nil {
		return nil, operatorError(err)
	}
	a.driver = d
	if err := first(ctx, client); err != nil {
		closeSoon(client)
		return nil, operatorError(explain(ctx, u, err))
	}
	if v, ok := d.(*postgresVisitor); ok && v.unused {
		a.warn(fmt.Errorf("%v has no tables of distlock: either they were dropped, or no client has used this database and schema; "+
			"compare the URL with that of your services, as in /shop?schema=billing; if it is the same, wait for the longest TTL so that "+
			"all holders have stopped, and then restore the tables, or create them with distlock check", u))
	}
	return client, nil
}

// operatorError adds the exit code to an error of the library.
func operatorError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, distlock.ErrInvalid):
		return &statusError{exitUsage, err}
	case errors.Is(err, context.Canceled):
		return &statusError{exitInterrupted, errors.New("interrupted")}
	}
	return err
}
