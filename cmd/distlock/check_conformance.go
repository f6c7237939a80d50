package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"

	_ "example.com/distlock/conformance" // sets admin.RunConformance
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/harness/headroom"
	"example.com/distlock/internal/serverurl"
)

// A warning with conformanceTopic means that the suite is incomplete. It says nothing against the server.
const conformanceTopic = "conformance"

// serverFull matches the errors with which PostgreSQL, PgBouncer and Redis refuse a connection at their limits.
// A failed case reports only text.
var serverFull = regexp.MustCompile(`SQLSTATE 53300|no more connections allowed|max number of clients`)

// checkConformance runs the conformance suite on the servers of u, as conformance.RunURL does. When
// ctx ends, it still removes its data.
func checkConformance(ctx context.Context, u *serverurl.URL, progress io.Writer) []admin.Finding {
	const topic = conformanceTopic
	var failed, tenths int
	r, err := admin.RunConformance(ctx, u, func(r admin.ConformanceReport) {
		for _, f := range r.Failures[failed:] {
			fmt.Fprintf(progress, "%s: %s failed\n", topic, f.Name)
		}
		failed = len(r.Failures)
		switch done := r.Passed + r.Failed; {
		case done == 0:
			fmt.Fprintf(progress, "%s: %s\n", topic, r.Notes[0]) // it names the prefix, in case the program is killed
		case done*10/r.Planned > tenths:
			tenths = done * 10 / r.Planned
			fmt.Fprintf(progress, "%s: %d of %d cases done\n", topic, done, r.Planned)
		}
	})

	const moreRoom = "run it when more connections are free, or on a copy of the server"
	if errors.Is(err, headroom.ErrTooFew) {
		return []admin.Finding{admin.Warning.Finding(topic, "no case has run: %v", err).WithFix(moreRoom)}
	}
	findings := []admin.Finding{admin.OK.Finding(topic, "%d cases passed, %d failed, %d not run", r.Passed, r.Failed, r.NotRun)}
	fail := func(text string) {
		f := admin.Failure.Finding(topic, "%s", text)
		if serverFull.MatchString(text) {
			f = admin.Warning.Finding(topic, "the server had no connection left: %s", text).WithFix(moreRoom)
		}
		if findings = append(findings, f); findings[0].Level != admin.Failure {
			findings[0].Level = f.Level
		}
	}
	for _, f := range r.Failures {
		fail(fmt.Sprintf("%s: %s Seen: %s", f.Name, f.Rule, f.Message))
	}
	for _, note := range r.Notes {
		findings = append(findings, admin.Note.Finding(topic, "%s", note))
	}
	if err != nil {
		fail(err.Error())
		if ctx.Err() != nil { // no report follows, and err may say that data is left
			fmt.Fprintf(progress, "%s: %s\n", topic, printable(err.Error()))
		}
	}
	return findings
}
