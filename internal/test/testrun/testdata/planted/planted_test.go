// Package planted has a test that fails in its first run, and would pass if it were repeated.
package planted

import (
	"fmt"
	"os"
	"testing"
)

func TestPlanted(t *testing.T) {
	if os.Mkdir(os.Getenv("PLANTED_MARKER"), 0o700) != nil { // an earlier run has created it
		return
	}
	switch os.Getenv("PLANTED_FAILURE") {
	case "error":
		t.Error("a rival got the lock before Lost() was closed")
	case "exit":
		os.Exit(1)
	case "race in a child":
		fmt.Fprintln(t.Output(), "WARNING: DATA RACE")
	case "skip":
		t.Skip()
	}
}
