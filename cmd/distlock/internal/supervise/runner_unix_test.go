//go:build unix

package supervise

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// The tests of package cmd/distlock cover the rest, with real locks.

type fixedLease time.Time

func (l fixedLease) ValidUntil() time.Time { return time.Time(l) }
func (fixedLease) Lost() <-chan struct{}   { return nil }

// open returns a Runner in a process of its own, since a program has only one. In the calling
// process, it returns nil when that one has passed the test.
func open(t *testing.T) *Runner {
	const inside = "SUPERVISE_TEST_INSIDE"
	if os.Getenv(inside) == "" {
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), inside+"=1", "GORACE=atexit_sleep_ms=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return nil
	}
	r, err := Open(func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	return r
}

// The program may get a signal between acquiring the lease and starting the command.
func TestSignalBeforeStart(t *testing.T) {
	if r := open(t); r != nil {
		r.signals <- syscall.SIGUSR1 // not meant for the command, which it would kill
		r.signals <- syscall.SIGTERM
		got, err := r.Run(Job{Args: []string{"sleep", "20"}}, fixedLease(time.Now().Add(time.Minute)))
		if want := (Result{Signal: syscall.SIGTERM, Interrupted: true}); got != want || err != nil {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
}

// The program may be paused for longer than its lease before it starts the command.
func TestLeaseOverBeforeStart(t *testing.T) {
	if r := open(t); r != nil {
		// Trying to start this command would be an error.
		got, err := r.Run(Job{Args: []string{filepath.Join(t.TempDir(), "missing")}}, fixedLease{})
		if got != (Result{Expired: true}) || err != nil {
			t.Errorf("got %+v, %v", got, err)
		}
	}
}
