// Package expect has the assertions and helpers that the tests of many packages need.
package expect

import (
	"runtime/debug"
	"slices"
	"testing"
	"time"
)

// NoError ends the test if err is not nil.
func NoError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Within returns a function that polls until ok returns true, and ends the test if that takes longer than limit.
func Within(limit, pause time.Duration) func(t testing.TB, what string, ok func() bool) {
	return func(t testing.TB, what string, ok func() bool) {
		t.Helper()
		for end := time.Now().Add(limit); !ok(); time.Sleep(pause) {
			if time.Now().After(end) {
				t.Fatalf("timed out after %v while waiting until %s", limit, what)
			}
		}
	}
}

// Rounds returns n, or a third of n with the race detector, which makes each round several times as slow.
func Rounds(n int) int {
	if RaceEnabled() {
		return (n + 2) / 3
	}
	return n
}

// RaceEnabled reports whether the test was built with the race detector.
func RaceEnabled() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}
