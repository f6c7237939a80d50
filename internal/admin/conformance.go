package admin

import (
	"context"

	"example.com/distlock/internal/serverurl"
)

// RunConformance is conformance.RunURL for a program that is not a test. Package conformance sets
// it, and so need not export it.
//
// It calls progress at the start and after each case, one call at a time. Failed cases are no error.
// After an error, the report has the cases that had ended.
var RunConformance func(ctx context.Context, u *serverurl.URL, progress func(ConformanceReport)) (ConformanceReport, error)

// A ConformanceReport is the result of the conformance suite.
type ConformanceReport struct {
	Passed   int          `json:"passed"`
	Failed   int          `json:"failed"`
	NotRun   int          `json:"not_run"`
	Failures []FailedCase `json:"failures,omitempty"`
	Notes    []string     `json:"notes,omitempty"` // for the user: what was left out or changed, and why
	Planned  int          `json:"-"`               // cases that can run on this server
}

// A FailedCase is a rule that the server has broken.
type FailedCase struct {
	Name    string `json:"name"`
	Rule    string `json:"rule"`
	Message string `json:"message"` // may have several lines, and quote the server
}
