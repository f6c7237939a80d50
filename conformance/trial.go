package conformance

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/distlock/internal/lib/core/task"
)

// maxTrials limits how often a case runs. The last trial is never spoiled.
const maxTrials = 5

// A trial is one run of a case. A failure that is reported to it fails the test.
//
// If this process gets too little CPU time, leases expire and requests time out although the backend
// is right. A check that can fail in this way reports to unlessStalled instead. After a stall, its
// failure only spoils the trial, and the case runs again. No stall explains two holders, tokens out
// of order, or a wrong reply.
type trial struct {
	testing.TB
	meter stallMeter
	last  bool

	mu      sync.Mutex
	limits  []stallLimit
	spoiled bool
	ended   bool
}

// A stallLimit is exceeded if the stalls that meter has seen within a period of length span are
// longer than tolerance in total.
type stallLimit struct {
	meter           stallMeter
	tolerance, span time.Duration
}

// startTrial returns a trial, which the caller must end.
func startTrial(t testing.TB, last bool) *trial {
	return &trial{TB: t, meter: startStallMeter(), last: last}
}

// end reports whether the case must run again.
func (t *trial) end() (again bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = true
	t.meter.stop()
	return t.spoiled && !t.Failed()
}

// endIfFailed ends the case if it has failed or must run again. Fatal ends only the goroutine that calls it.
func (t *trial) endIfFailed() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.spoiled || t.Failed() {
		runtime.Goexit()
	}
}

// tolerate adds a limit for unlessStalled.
func (t *trial) tolerate(tolerance, span time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limits = append(t.limits, stallLimit{t.meter, tolerance, span})
}

// dependOn says that the case needs locks with this TTL to last, and their requests to succeed. A long TTL does not
// make it bear longer stalls: no request has more time than task.MaxCall, and the server may grant a shorter TTL.
func (t *trial) dependOn(ttl time.Duration) {
	ttl = min(ttl, task.MaxCall)
	t.tolerate(ttl/4, ttl)
}

// unlessStalled is for checks that fail if a lease has expired or a request has timed out. The
// harness gets it too, since it only sets the scene.
func (t *trial) unlessStalled() testing.TB { return excusable{trial: t} }

// unlessStalledSince is for checks that something has happened in time. Only the stalls after start
// excuse a failure, and only if they are longer than tolerance in total.
func (t *trial) unlessStalledSince(start time.Time, tolerance time.Duration) testing.TB {
	return excusable{t, []stallLimit{{stallMeter{start}, tolerance, time.Since(start)}}}
}

// An excusable is a view of a trial whose failures a stall can excuse.
type excusable struct {
	*trial
	own []stallLimit // if nil, the limits of the trial apply
}

// stalled returns the length of the stalls that exceed a limit, or 0. The mutex is held.
func (t excusable) stalled() time.Duration {
	if t.ended { // it is too late to run the case again
		return 0
	}
	limits := t.own
	if limits == nil {
		limits = t.limits
	}
	for _, limit := range limits {
		if d := limit.meter.worst(limit.span); d > limit.tolerance {
			return d
		}
	}
	return 0
}

// report logs a failure. It reports whether the failure counts, and then fails the test.
func (t excusable) report(message string) (counts bool) {
	t.Helper()
	t.mu.Lock()
	defer t.mu.Unlock()
	stalled := t.stalled()
	if stalled > 0 {
		message += fmt.Sprintf(" (this process was stalled for %v)", stalled.Round(time.Millisecond))
	}
	if t.last || stalled == 0 && !t.spoiled {
		t.TB.Error(message)
		return true
	}
	t.spoiled = true
	t.Log("the case runs again: " + message)
	return false
}

// abort reports a failure, and ends the goroutine.
func (t excusable) abort(message string) {
	t.Helper()
	if t.report(message) {
		t.FailNow()
	}
	runtime.Goexit()
}

func sprint(args []any) string { return strings.TrimSuffix(fmt.Sprintln(args...), "\n") }

func (t excusable) Error(args ...any)            { t.Helper(); t.report(sprint(args)) }
func (t excusable) Errorf(f string, args ...any) { t.Helper(); t.report(fmt.Sprintf(f, args...)) }
func (t excusable) Fatal(args ...any)            { t.Helper(); t.abort(sprint(args)) }
func (t excusable) Fatalf(f string, args ...any) { t.Helper(); t.abort(fmt.Sprintf(f, args...)) }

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
