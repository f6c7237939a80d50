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
// Each repetition lets a rare fault escape, so only stalls that matter to the case count.
type trial struct {
	testing.TB
	meter stallMeter
	last  bool

	mu      sync.Mutex
	limits  []stallLimit
	spoiled bool
}

type stallLimit struct{ tolerance, span time.Duration }

// startTrial returns a trial, which the caller must end.
func startTrial(t testing.TB, last bool) *trial {
	return &trial{TB: t, meter: startStallMeter(), last: last}
}

// tolerate says that the case may fail if the stalls within a period of length span are
// longer than tolerance in total. The limits of earlier calls remain.
func (t *trial) tolerate(tolerance, span time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limits = append(t.limits, stallLimit{tolerance, span})
}

// dependOn says that the case needs locks with this TTL to last.
func (t *trial) dependOn(ttl time.Duration) { t.tolerate(ttl/4, ttl) }

// stalled returns the length of the stalls that exceed a limit, or 0. The mutex is held.
func (t *trial) stalled() time.Duration {
	for _, limit := range t.limits {
		if d := t.meter.worst(limit.span); d > limit.tolerance {
			return d
		}
	}
	return 0
}

// end reports whether the case must run again.
func (t *trial) end() (again bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limits = nil // it is too late for a new failure to spoil the trial
	t.meter.stop()
	return t.spoiled && !t.Failed()
}

// report logs a failure. It reports whether the failure counts, and then fails the test.
func (t *trial) report(message string) (counts bool) {
	t.Helper()
	t.mu.Lock()
	defer t.mu.Unlock()
	stalled := t.stalled()
	if stalled > 0 {
		message += fmt.Sprintf(" (this process was stalled for %v)", stalled.Round(time.Millisecond))
	}
	if t.last || certain.MatchString(message) || stalled == 0 && !t.spoiled {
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
		t.FailNow()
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
