package main

import (
	"context"
	"fmt"
	"io"

	_ "example.com/distlock/conformance" // sets admin.RunConformance
	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/serverurl"
)

// checkConformance runs the conformance suite on the servers of u, as conformance.RunURL does. When
// ctx ends, it still removes its data.
func checkConformance(ctx context.Context, u *serverurl.URL, progress io.Writer) []admin.Finding {
	const topic = "conformance"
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

	level := admin.OK
	if err != nil || r.Failed > 0 {
		level = admin.Failure
	}
	findings := []admin.Finding{level.Finding(topic, "%d cases passed, %d failed, %d not run", r.Passed, r.Failed, r.NotRun)}
	for _, f := range r.Failures {
		findings = append(findings, admin.Failure.Finding(topic, "%s: %s Seen: %s", f.Name, f.Rule, f.Message))
	}
	for _, note := range r.Notes {
		findings = append(findings, admin.Note.Finding(topic, "%s", note))
	}
	if err != nil {
		findings = append(findings, admin.Failure.Finding(topic, "%v", err))
		if ctx.Err() != nil { // no report follows, and err may say that data is left
			fmt.Fprintf(progress, "%s: %s\n", topic, printable(err.Error()))
		}
	}
	return findings
}
