package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"time"

	"example.com/distlock"
	"example.com/distlock/cmd/distlock/internal/redisaudit"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/duration"
	"example.com/distlock/internal/redistools"
	"example.com/distlock/internal/serverurl"
)

// exitDangerous means that locks work, but check has warnings.
const exitDangerous = 3

const checkUsage = `usage: distlock check [flags]

distlock check tells whether a server is fit for locks. It tries a lock under a random name, and reads
the server's settings. It changes none of them. On PostgreSQL, it creates the tables if they are
missing, as any client does. They then belong to the URL's role, so give the URL of your services.

Each finding has a level:

  ok       nothing to do
  note     a limit that you may have chosen, such as a single server
  unknown  the server does not say; the finding tells how to check by hand
  warning  locks work, but a likely event would break or stop them
  failure  locks do not work

Exit codes:
  0  fit: no warning and no failure
  1  cannot be used: a failure, no answer, or a refused login
  2  wrong flags or URL
  3  works, but has warnings, or -conformance could not run or finish

After Ctrl-C, SIGTERM or SIGHUP, it cleans up, prints no report, and exits with 130. After its
output's pipe was closed, it does the same, but exits with 141.

`

func runCheck(ctx context.Context, env env, args []string) error {
	flags := flag.NewFlagSet("distlock check", flag.ContinueOnError)
	flags.Usage = func() {
		fmt.Fprint(flags.Output(), checkUsage)
		flags.PrintDefaults()
	}
	var server string
	flags.Var((*textFlag)(&server), "server", serverUsage)
	asJSON := flags.Bool("json", false, "print JSON: server, ttl_seconds, verdict (fit, unusable or dangerous) and findings. A finding\nhas topic, level, text, and sometimes fix and servers")
	conformance := flags.Bool("conformance", false, "also run the cases of the conformance suite that are safe on a server in use. They have\ntheir own prefix, and their data is removed or expires. That takes some minutes, and adds\nload. On PostgreSQL and Redis, they take at most half of the connections that the server\nreports as free. On ZooKeeper and etcd, they take about 30")
	var ttl time.Duration
	duration.Var(flags, &ttl, "ttl", 0, duration.Lease, "judge the settings for locks with this `TTL` (default: the URL's ttl, or 30s, or 40s on ZooKeeper)")
	if err := parse(env, flags, args); err != nil {
		if !errors.Is(err, flag.ErrHelp) && strayURL(args) {
			return usageError("the URL must follow -server; see -h")
		}
		return err
	}
	if ttl == 0 && givenFlags(flags)["ttl"] {
		return usageError("-ttl must be more than 0")
	}
	u, err := parseServer(server)
	if err != nil {
		return &statusError{exitUsage, err}
	}
	u.TTL, u.Trial = cmp.Or(ttl, u.TTL), true

	report := &checkReport{server: u.String(), ttl: cmp.Or(u.TTL, defaultTTL)}
	warn := func(err error) {
		env.warn("check", err)                                        // even if it becomes a finding, since an error may prevent the report
		if e, ok := errors.AsType[*duration.UnlikelyError](err); ok { // only from parsing, so in this goroutine
			report.add(unitsFinding(e))
		}
	}
	u.OnWarning(warn)
	// On ZooKeeper, a new root would be private to these credentials, even if they are mistyped.
	// On PostgreSQL, the trial leaves nothing under its prefix.
	if *conformance && !isPostgres(u) || u.Scheme.Name == "zookeeper" {
		err = checkInScope(ctx, *u, report, env.stderr)
	} else {
		err = checkServer(ctx, u, report)
	}
	if *conformance && err == nil && ctx.Err() == nil && report.count(admin.Failure) == 0 {
		if report.readOnly {
			report.add(admin.Warning.Finding(conformanceTopic, "no case has run, since the cases would write to the published tables").WithFix(allowPublicationFix))
		} else {
			report.add(checkConformance(ctx, u, env.stderr)...)
		}
	}
	switch {
	case ctx.Err() != nil:
		return &statusError{exitInterrupted, errors.New("interrupted")}
	case errors.Is(err, distlock.ErrInvalid):
		return &statusError{exitUsage, err}
	case err != nil:
		err = report.addError(err)
		if *asJSON {
			_ = report.writeJSON(env.stdout) // err says more
		}
		return err
	case *asJSON:
		err = report.writeJSON(env.stdout)
	default:
		err = report.writeText(env.stdout)
	}
	if code := report.verdict().code; err == nil && code != exitOK {
		return &statusError{code: code}
	}
	return err
}

// checkInScope is like checkServer, but leaves nothing. On Redis, that takes a walk through all keys.
func checkInScope(ctx context.Context, u serverurl.URL, report *checkReport, log io.Writer) error {
	u.Scope = admin.NewScope("check")
	report.scope = u.Scope
	err := checkServer(ctx, &u, report)
	if err != nil && ctx.Err() == nil {
		return err // it has probably written nothing, and the server may never answer
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Minute)
	defer cancel()
	if err := admin.Wipe(ctx, &u); err != nil && !errors.Is(err, admin.ErrRestExpires) {
		fmt.Fprintf(log, "data may be left under %s inside the URL's prefix: %s\n", u.Scope, oneLine(err.Error()))
	}
	return err
}

// checkServer adds its findings to report. It returns an error if it cannot even begin.
func checkServer(ctx context.Context, u *serverurl.URL, report *checkReport) error {
	first, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	client, d, err := connectOperator(first, u, distlock.WithMetadata("distlock check"))
	if err != nil {
		return err
	}
	defer closeSoon(client)
	auditor, _ := d.(admin.Auditor)
	if pg, ok := d.(postgresDriver); ok {
		audit, err := beginPostgresAudit(first, pg)
		if err != nil {
			return explain(first, u, err)
		}
		if audit.blocked() {
			report.add(audit.Audit(ctx, report.ttl)...)
			return nil
		}
		auditor = audit
	}
	t := trial{client: client, driver: d, name: trialName()}
	if _, err := client.Inspect(first, t.name); err != nil { // the first call runs the driver's Check
		return explain(first, u, withoutOp(err))
	}
	if pg, ok := d.(postgresDriver); ok {
		if report.readOnly, err = mayStopSubscribers(first, pg); err != nil {
			return explain(first, u, err)
		}
	}
	if report.readOnly {
		report.add(admin.Unknown.Finding("trial", "no lock was tried, since the tables are published and still empty; "+
			"their first row stops a subscriber that lacks them").WithFix(allowPublicationFix))
	} else {
		report.add(t.run(ctx, report.ttl)...)
	}
	if redis, ok := d.(redistools.Driver); ok {
		auditor = new(redisaudit.Auditor(redis.Settings()))
	}
	if auditor != nil {
		report.add(auditor.Audit(ctx, report.ttl)...)
	}
	return nil
}

// unitsFinding changes the exit code only for a TTL with which a crash would block a lock for long.
func unitsFinding(e *duration.UnlikelyError) admin.Finding {
	level := admin.Note
	if e.Name == "ttl" && e.Read > 15*time.Minute {
		level = admin.Warning
	}
	return level.Finding("units", "%s is read as %v", e.Name, e.Read).WithFix("%s", e.Fix)
}
