// Package tier marks the tests that are left to `make test-all`.
package tier

import (
	"flag"
	"os"
	"testing"
)

// Slow skips the test unless -run has selected it, or the environment has DISTLOCK_SLOW=1. Under -short, it always
// skips. It is for a test that takes two seconds or more, or that needs an idle machine.
func Slow(t testing.TB) {
	t.Helper()
	selected := flag.Lookup("test.run").Value.String() != ""
	wanted := selected || os.Getenv("DISTLOCK_SLOW") == "1"
	if testing.Short() || !wanted {
		t.Skip("slow: make test-all runs this test, and so does -run")
	}
}
