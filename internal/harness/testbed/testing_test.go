package testbed

import (
	"errors"
	"flag"
	"io"
	"runtime"
	"sync"
	"testing"
)

func TestShortStartsNoServer(t *testing.T) {
	t.Setenv("DISTLOCK_REQUIRE_SERVERS", "1")
	setFlag(t, "test.short", "true")
	b, err := Open(t.Context(), Config{Provider: "processes", Log: io.Discard})
	if err == nil {
		defer b.Close()
	}
	if !errors.Is(err, errShort) {
		t.Errorf("Open returned %v, want %v", err, errShort)
	}
	if got := ending(t, func(t testing.TB) { Redis(t) }); got != "skip" {
		t.Errorf("Redis has ended the test with %q, want a skip", got)
	}
}

func TestMissingServerFailsASelectedTest(t *testing.T) {
	for _, c := range []struct{ run, bench, require, want string }{
		{want: "skip"},
		{require: "1", want: "failure"},
		{run: "^TestConformance$", want: "failure"},
		{bench: "Lock", want: "failure"},
		{run: "^TestConformance$", require: "0", want: "skip"},
	} {
		setFlag(t, "test.run", c.run)
		setFlag(t, "test.bench", c.bench)
		t.Setenv("DISTLOCK_REQUIRE_SERVERS", c.require)
		if got := ending(t, func(t testing.TB) { giveUp(t, &MissingError{}) }); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

// setFlag sets a flag until the end of the test, which must not run in parallel.
func setFlag(t *testing.T, name, value string) {
	before := flag.Lookup(name).Value.String()
	check(t, flag.Set(name, value))
	t.Cleanup(func() { check(t, flag.Set(name, before)) })
}

// ending returns "skip" or "failure" if test ends in that way. Neither affects t.
func ending(t *testing.T, test func(testing.TB)) string {
	r := &endRecorder{TB: t}
	var wg sync.WaitGroup
	wg.Go(func() { test(r) })
	wg.Wait()
	return r.ending
}

type endRecorder struct {
	testing.TB
	ending string
}

func (r *endRecorder) Skip(...any)  { r.ending = "skip"; runtime.Goexit() }
func (r *endRecorder) Fatal(...any) { r.ending = "failure"; runtime.Goexit() }
