package testbed

import (
	"errors"
	"flag"
	"io"
	"runtime"
	"sync"
	"testing"
)

// This test changes a flag, so it must not run in parallel.
func TestShortStartsNoServer(t *testing.T) {
	t.Setenv("DISTLOCK_REQUIRE_SERVERS", "1")
	if !testing.Short() {
		check(t, flag.Set("test.short", "true"))
		defer func() { check(t, flag.Set("test.short", "false")) }()
	}
	b, err := Open(t.Context(), Config{Provider: "processes", Log: io.Discard})
	if err == nil {
		defer b.Close()
	}
	if !errors.Is(err, errShort) {
		t.Errorf("Open returned %v, want %v", err, errShort)
	}
	test := &skipRecorder{TB: t}
	var wg sync.WaitGroup
	wg.Go(func() { Redis(test) })
	if wg.Wait(); !test.skipped {
		t.Error("Redis has not skipped the test")
	}
}

// A skipRecorder keeps an expected skip out of the summary of the run.
type skipRecorder struct {
	testing.TB
	skipped bool
}

func (r *skipRecorder) Skip(...any) {
	r.skipped = true
	runtime.Goexit()
}
