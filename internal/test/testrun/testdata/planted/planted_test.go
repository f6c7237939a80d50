// Package planted has a test that fails in its first run and passes when it is repeated. The
// tests of test.sh link it many times, so it imports little.
package planted

import (
	"os"
	"os/exec"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestPlanted(t *testing.T) {
	if os.Mkdir(os.Getenv("PLANTED_MARKER"), 0o700) != nil { // an earlier run has created it
		return
	}
	switch os.Getenv("PLANTED_FAILURE") {
	case "ordinary":
		t.Error("too slow")
	case "data race":
		n, done := 0, make(chan struct{})
		go func() { n++; close(done) }()
		n++
		<-done
	case "leak":
		go func() { select {} }()
	case "panic":
		panic("planted")
	case "exit":
		os.Exit(1)
	case "vanished":
		t.Run("x", func(t *testing.T) { t.Error("not run again") })
	default: // the name of a conformance case
		if out, err := exec.Command(os.Getenv("PLANTED_SUITE"), "-test.run=^TestBrokenLock$").CombinedOutput(); err != nil {
			t.Errorf("%s", out)
		}
	}
}
