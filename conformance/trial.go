package conformance

import (
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

// maxTrials limits how often a case runs. The last trial is never spoiled.
const maxTrials = 5

// certain matches the failures that no stall can explain.
var certain = regexp.MustCompile(`two holders at once|tokens out of order|lost update|worker process crashed`)

// A trial is one run of a case. If this process gets too little CPU time, locks with a
// short TTL expire, and the case fails although the backend is right. So a failure after a
// stall only spoils the trial, and the case runs again. Other failures reach the test.
type trial struct {
	testing.TB
	meter stallMeter
	last  bool

	mu              sync.Mutex
	tolerance, span time.Duration
	ended, spoiled  bool
}

// startTrial returns a trial, which the caller must end.
func startTrial(t testing.TB, last bool) *trial {
	return &trial{TB: t, meter: startStallMeter(), last: last}
}

// tolerate says that the case passes if the stalls within any period of length span are
// not longer than tolerance in total.
func (t *trial) tolerate(tolerance, span time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tolerance, t.span = tolerance, span
}

// end reports whether the case must run again.
func (t *trial) end() (again bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = true
	t.meter.stop()
	return t.spoiled && !t.Failed()
}

// report logs a failure. It reports whether the failure counts, and then fails the test.
func (t *trial) report(message string) (counts bool) {
	t.Helper()
	t.mu.Lock()
	defer t.mu.Unlock()
	var stalled time.Duration
	if !t.ended {
		stalled = t.meter.worst(t.span)
	}
	if stalled > t.tolerance {
		message += fmt.Sprintf(" (this process was stalled for %v)", stalled.Round(time.Millisecond))
	}
	if t.last || certain.MatchString(message) || stalled <= t.tolerance && !t.spoiled {
		t.TB.Error(message)
		return true
	}
	t.spoiled = true
	t.Log("the case runs again: " + message)
	return false
}

// abort reports a failure, and ends the goroutine.
func (t *trial) abort(message string) {
	t.Helper()
	if t.report(message) {
		t.TB.FailNow()
	}
	runtime.Goexit()
}

func sprint(args []any) string { return strings.TrimSuffix(fmt.Sprintln(args...), "\n") }

func (t *trial) Error(args ...any)            { t.Helper(); t.report(sprint(args)) }
func (t *trial) Errorf(f string, args ...any) { t.Helper(); t.report(fmt.Sprintf(f, args...)) }
func (t *trial) Fatal(args ...any)            { t.Helper(); t.abort(sprint(args)) }
func (t *trial) Fatalf(f string, args ...any) { t.Helper(); t.abort(fmt.Sprintf(f, args...)) }

// Cleanup registers f for the end of the test, after all trials.
func (t *trial) Cleanup(f func()) {
	t.TB.Cleanup(func() {
		t.mu.Lock()
		spoiled := t.spoiled
		t.mu.Unlock()
		if !spoiled {
			f()
			return
		}
		var wg sync.WaitGroup
		wg.Go(f) // Fatal must not end the goroutine of a test that has not failed
		wg.Wait()
	})
}
