package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/duration"
)

// maxLimit is the largest argument of distlock.WithLimit.
const maxLimit = 1_000_000

const runHelp = `usage: distlock run [flags] name -- command [argument ...]

distlock run runs a command while it holds the lock called name, so that only one machine
runs it at a time. If somebody else has the lock, it skips the command. In a crontab:

  DISTLOCK_SERVER=redis://10.0.0.5:6379
  */5 * * * *  /usr/local/bin/distlock run -max-time 1h backup -- /usr/local/bin/backup --full
  0 3 * * *    /usr/local/bin/distlock run -max-time 1h -once 48h invoices/$(date +\%F) -- /usr/local/bin/invoices

Under cron, a skip is a silent success. If stderr is a terminal, or the variable CI is set, a run that
is skipped for a holder names it, and fails with 124. CI does not count if it is empty, 0, false, no
or off. With -skip-code, a skip is the same everywhere.

The lock lasts until the command and its background steps have ended, but only the command's exit code
counts. A process in a session of its own, such as a daemon or a step behind su -c, is not waited for.
With -shared or -limit, several runs hold the lock together. A run without them holds it alone.
With -once or -wait, distlock also waits while the lock server is down. With -v, it warns of that.
It always waits for a server in quarantine, as after a restart of Redis, but not longer than -wait.
The command finds the fencing token in DISTLOCK_TOKEN, and the name in DISTLOCK_NAME.
The lock server stores the name, so a name with a password is refused.
Flags go before or after the name. A time looks like 30s, 5m, 1h30m or 2d. A number alone means
seconds, and is refused if it looks like milliseconds, as in -ttl 30000.

`

const runExitCodes = `
The exit code is that of the command, 128+n if signal n ended it, or
    0  the command was skipped, since another machine runs it or, with -once, has run it
    2  the arguments are invalid, or -shared or -limit disagrees with other runs
  122  the command was stopped after the time of -max-time
  123  the lock was lost while the command ran or, with -once, before the job was marked as done
  124  somebody else still had the lock after the time of -wait. Or the command was skipped for a holder:
       in a terminal or in CI, or the holder is a run around this one, or is older than -max-time allows
  125  the lock server cannot be reached, or has refused the request
  126  the command cannot be run
  127  the command was not found
  130  a signal ended the wait for the lock. With -once, also if the command exited with 0 after
       a signal: the job is then not marked as done
`

// runArgs are the arguments of distlock run.
type runArgs struct {
	name    string
	command []string

	server                           string
	wait, once, ttl, maxTime, grace  time.Duration
	hasTTL, hasGrace, hasSkipCode    bool
	skipCode                         int
	limit                            int // 0 without -limit
	shared, verbose, leaveBackground bool

	quarantine quarantine.Policy // of the server, once its driver is open
}

func parseRunArgs(env env, args []string) (*runArgs, error) {
	a := &runArgs{}
	flags := flag.NewFlagSet("distlock run", flag.ContinueOnError)
	flags.Usage = func() {
		_, _ = io.WriteString(flags.Output(), runHelp)
		flags.PrintDefaults()
		fmt.Fprint(flags.Output(), runExitCodes)
	}
	flags.Var((*textFlag)(&a.server), "server", serverUsage)
	duration.Var(flags, &a.wait, "wait", 0, duration.Lease, "wait up to this `time` for the lock, and fail if it is still taken")
	duration.Var(flags, &a.once, "once", 0, duration.Mark, "run the command only once for this name, and remember for this `time` that it is done.\nOther machines wait meanwhile, and one of them takes over if the command fails")
	duration.Var(flags, &a.ttl, "ttl", 0, duration.Lease, "`time` for which a crashed machine keeps the lock (default: the URL's ttl, or 30s, or 40s on ZooKeeper)")
	duration.Var(flags, &a.maxTime, "max-time", 0, duration.Job, "stop the command after this `time`. A run that is skipped fails if the holder is older than that")
	duration.Var(flags, &a.grace, "grace", 0, duration.Lease, "`time` between SIGTERM and SIGKILL when the command is stopped. 0 kills it at once.\nAfter a lost lock, the time is at most a sixth of -ttl, and of the URL's quarantine\n(30s by default, if the backend has one). A shorter time lets the command survive\nlonger outages of the lock server (default: a sixth of -ttl)")
	flags.Func("skip-code", "exit with this `code` if the command is skipped (default 0, or 124 as below)", func(text string) error {
		code, err := strconv.ParseUint(strings.TrimSpace(text), 10, 8)
		if err != nil {
			return errors.New("want a number between 0 and 255")
		}
		a.skipCode = int(code)
		return nil
	})
	flags.BoolVar(&a.shared, "shared", false, "hold the lock as a reader, together with any number of other runs with -shared")
	flags.Func("limit", "let up to `n` runs hold the lock together. All must give the same n (default 1)", func(text string) (err error) {
		if a.limit, err = strconv.Atoi(strings.TrimSpace(text)); err != nil || a.limit < 1 || a.limit > maxLimit {
			return fmt.Errorf("want a number between 1 and %d; for no limit, use -shared", maxLimit)
		}
		return nil
	})
	flags.BoolVar(&a.leaveBackground, "leave-background", false, "release the lock when the command exits, and let its background processes run on without it")
	flags.BoolVar(&a.verbose, "v", false, "say when the command is skipped or leaves steps behind, and warn of trouble with the lock server")
	if err := a.split(env, flags, args); err != nil {
		return nil, err
	}

	given := givenFlags(flags)
	a.hasTTL, a.hasGrace, a.hasSkipCode = given["ttl"], given["grace"], given["skip-code"]
	if !a.hasTTL {
		a.ttl = defaultTTL
	}
	switch {
	case a.once == 0 && given["once"]:
		return nil, usageError("-once 0 would never mark the job as done; give the time for which it counts as done, as in -once 1d, or leave -once out to run it every time")
	case a.once != 0 && a.once < time.Second:
		return nil, usageError("-once must be at least 1s, got %v", a.once)
	case a.ttl < time.Second:
		return nil, usageError("-ttl must be at least 1s, got %v", a.ttl)
	case a.shared && a.limit > 0:
		return nil, usageError("-shared means no limit, so give either -shared or -limit")
	case a.shares() && a.once > 0:
		return nil, usageError("-once needs the lock alone, so it does not go with -shared or -limit")
	}
	return a, nil
}

// split parses the flags, before and after the name, and finds the name and the command. Its errors
// do not repeat a misplaced argument, which may be a URL with a password.
func (a *runArgs) split(env env, flags *flag.FlagSet, args []string) error {
	const form = "distlock run [flags] name -- command"
	parse := func(args []string) error { return withFlockHint(parseFlags(env, flags, args)) }
	if err := parse(args); err != nil {
		return err
	}
	rest := flags.Args()
	if len(rest) == 0 {
		return usageError("the name of the lock and the command are missing: %s", form)
	}
	dashes := 1 + slices.Index(rest[1:], "--")
	switch {
	case dashes == 0 && slices.Contains(args, "--"):
		return usageError("the name of the lock is missing: %s", form)
	case dashes == 0:
		if err := parse(rest[1:]); err != nil { // such as flock's -c
			return err
		}
		return usageError("put -- between the name of the lock and the command: %s", form)
	case dashes == len(rest)-1:
		return usageError("the command is missing: %s", form)
	}
	a.name, a.command = rest[0], rest[dashes+1:]
	if err := parse(rest[1:dashes]); err != nil {
		return err
	}
	if flags.NArg() > 0 && a.shared {
		return usageError("more than one name before --; -shared takes no value, and -limit takes a number")
	}
	if flags.NArg() > 0 {
		return usageError("more than one name before --; quote a name with spaces, and give the server with -server")
	}
	return checkRunName(env, a.name, slices.Contains(args[:len(args)-len(rest)], "--"))
}

// withFlockHint adds our way to an error about a flag of flock(1).
func withFlockHint(err error) error {
	if err == nil {
		return nil
	}
	for names, hint := range map[string]string{
		"n nb nonblock":        "distlock does not wait unless -wait is given",
		"w timeout":            "-wait limits the wait for the lock, and -max-time the command",
		"E conflict-exit-code": "use -skip-code",
		"s":                    "use -shared",
		"x e exclusive":        "the lock is exclusive unless -shared or -limit is given",
		"c command":            "write: name -- sh -c 'command'",
	} {
		for name := range strings.FieldsSeq(names) {
			if strings.Contains(err.Error(), "not defined: -"+name+";") {
				return usageError("there is no flag -%s; %s", name, hint)
			}
		}
	}
	return err
}

// shares reports whether others may hold the lock together with this run.
func (a *runArgs) shares() bool { return a.shared || a.limit > 1 }

// sharing returns the option for -shared or -limit.
func (a *runArgs) sharing() distlock.LockOption {
	if a.shared {
		return distlock.Shared()
	}
	return distlock.WithLimit(max(a.limit, 1))
}

// lease returns how long the lock counts as held after a renewal.
func (a *runArgs) lease() time.Duration { return min(a.ttl, cmp.Or(a.quarantine.Length, a.ttl)) }

// checkGrace refuses a -grace that the quarantine would cut short after a loss, where -ttl alone would not.
func (a *runArgs) checkGrace() error {
	if a.hasGrace && min(a.grace, a.ttl/6) > a.overrun() {
		return usageError("-grace %v does not fit: whatever -ttl says, a holder stops after %v without a confirmation, which leaves a grace of %v; "+
			"shorten -grace, or give all clients quarantine=%v in the URL", a.grace, a.lease(), a.overrun().Round(time.Millisecond), (6 * min(a.grace, a.ttl/6)).Round(time.Millisecond))
	}
	return nil
}

// gracePeriod returns the time between SIGTERM and SIGKILL while the lock is held.
func (a *runArgs) gracePeriod() time.Duration {
	if a.hasGrace {
		return a.grace
	}
	return a.ttl / 6
}

// overrun returns how long the command may go on after a loss.
func (a *runArgs) overrun() time.Duration {
	if a.hasGrace {
		return min(a.grace, a.lease()/6)
	}
	return a.lease() / 6
}

// margin returns the safety margin, in which nobody else gets the lock. After the overrun, it has as much
// again to kill the command on a busy machine. However short the overrun, that reserve is at least killTime,
// and more than the tenth that a Client allows for clock drift. But a Client takes no margin above a third.
func (a *runArgs) margin() time.Duration {
	const killTime = 3 * time.Second
	reserve := max(a.overrun(), killTime, a.lease()/8)
	return min(a.overrun()+reserve, a.lease()/3)
}
