package conformance

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/serverurl"
)

// This file runs the cases without go test, for the distlock command.

func init() {
	admin.RunConformance = func(ctx context.Context, u *serverurl.URL, progress func(admin.ConformanceReport)) (admin.ConformanceReport, error) {
		r, err := newURLRun(ctx, u, nil)
		if err != nil {
			return admin.ConformanceReport{NotRun: len(Cases())}, err
		}
		return r.report(ctx, progress)
	}
}

// report runs the cases, and collects their results.
func (r *urlRun) report(ctx context.Context, progress func(admin.ConformanceReport)) (admin.ConformanceReport, error) {
	var mu sync.Mutex
	report := admin.ConformanceReport{NotRun: len(Cases()), Planned: len(r.cases), Notes: r.notes}
	progress(report)
	notes, err := r.run(ctx, func(ctx context.Context, c Case, trials func(testing.TB)) (passed bool) {
		failed, log := record(ctx, c.Name, trials)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case !failed:
			report.Passed++
		case ctx.Err() != nil: // the failure says nothing about the server
			return false
		default:
			report.Failed++
			report.Failures = append(report.Failures, admin.FailedCase{Name: c.Name, Rule: c.Rule, Message: log})
		}
		report.NotRun--
		progress(report)
		return !failed
	})
	report.Notes = append(report.Notes, notes...)
	return report, err
}

// record calls trials as a subtest would.
func record(ctx context.Context, name string, trials func(testing.TB)) (failed bool, log string) {
	ctx, cancel := context.WithCancel(ctx)
	t := &recorder{ctx: ctx, name: name}
	trials(t)
	cancel()
	t.cleanups.run()
	t.mu.Lock()
	defer t.mu.Unlock()
	const most = 2000 // a case that hangs logs all goroutines
	return t.failed, fmt.Sprintf("%.*s", most, strings.Join(t.log, "\n"))
}

// A recorder is a testing.TB that needs no test binary. It leaves the methods that no case should
// call, such as Skip, Setenv and TempDir, to its TB.
type recorder struct {
	testing.TB // nil outside of go test
	ctx        context.Context
	name       string
	cleanups   cleanupStack

	mu     sync.Mutex
	failed bool
	log    []string
}

func (t *recorder) Context() context.Context          { return t.ctx }
func (t *recorder) Name() string                      { return t.name }
func (t *recorder) Helper()                           {}
func (t *recorder) Logf(format string, args ...any)   { t.Log(fmt.Sprintf(format, args...)) }
func (t *recorder) Error(args ...any)                 { t.Log(args...); t.Fail() }
func (t *recorder) Errorf(format string, args ...any) { t.Logf(format, args...); t.Fail() }
func (t *recorder) Fatal(args ...any)                 { t.Log(args...); t.FailNow() }
func (t *recorder) Fatalf(format string, args ...any) { t.Logf(format, args...); t.FailNow() }
func (t *recorder) FailNow()                          { t.Fail(); runtime.Goexit() }

func (t *recorder) Log(args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.log = append(t.log, sprint(args))
}

func (t *recorder) Fail() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failed = true
}

func (t *recorder) Failed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.failed
}

func (t *recorder) Cleanup(f func()) { t.cleanups.push(f) }
