package main

import (
	"context"
	"fmt"
	"io"

	_ "example.com/distlock/conformance" // sets admin.RunConformance
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/serverurl"
)

// A conformanceResult has the counts of the cases, the failed cases, and notes for the user. Messages
// and notes may quote a server.
type conformanceResult = admin.ConformanceReport

// runConformance runs the conformance suite on the servers of u, as conformance.RunURL does. It writes
// a line to progress for each failed case, and for each tenth of the cases.
//
// Failed cases are no error. An error means that the servers cannot be used, that ctx has ended, or
// that data may be left. The result then has the cases that had ended. When ctx ends, runConformance
// still removes its data.
func runConformance(ctx context.Context, u *serverurl.URL, progress io.Writer) (conformanceResult, error) {
	var failed, tenths int
	return admin.RunConformance(ctx, u, func(r conformanceResult) {
		for _, f := range r.Failures[failed:] {
			fmt.Fprintf(progress, "conformance: %s failed\n", f.Name)
		}
		failed = len(r.Failures)
		switch done := r.Passed + r.Failed; {
		case done == 0:
			fmt.Fprintf(progress, "conformance: %s\n", r.Notes[0]) // it names the prefix, in case the program is killed
		case done*10/r.Planned > tenths:
			tenths = done * 10 / r.Planned
			fmt.Fprintf(progress, "conformance: %d of %d cases done\n", done, r.Planned)
		}
	})
}
