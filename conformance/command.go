package conformance

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"

	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/serverurl"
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
	notes, err := r.run(ctx, func(ctx context.Context, c Case, h Harness) (passed bool) {
		failed, log := record(ctx, c, h)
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

// record runs a case as a subtest would.
func record(ctx context.Context, c Case, h Harness) (failed bool, log string) {
	ctx, cancel := context.WithCancel(ctx)
	t := &recorder{ctx: ctx, name: c.Name}
	c.runUntil(ctx, t, h)
	cancel()
	for f := t.nextCleanup(); f != nil; f = t.nextCleanup() {
		var wg sync.WaitGroup
		wg.Go(f) // it may call Fatal
		wg.Wait()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	const most = 2000 // a case that hangs logs all goroutines
	return t.failed, fmt.Sprintf("%.*s", most, strings.Join(t.log, "\n"))
}

// A recorder is a testing.TB that needs no test binary. It lacks the methods that no case should
// call, such as Skip, Setenv and TempDir.
type recorder struct {
	testing.TB // nil; only so can a type implement the interface
	ctx        context.Context
	name       string

	mu       sync.Mutex
	failed   bool
	log      []string
	cleanups []func()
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

func (t *recorder) Cleanup(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cleanups = append(t.cleanups, f)
}

// nextCleanup removes the latest cleanup function and returns it, or nil if there is none.
func (t *recorder) nextCleanup() (f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.cleanups); n > 0 {
		f, t.cleanups = t.cleanups[n-1], t.cleanups[:n-1]
	}
	return f
}
