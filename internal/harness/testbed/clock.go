package testbed

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"time"
)

//go:embed clockshim/clockshim.c
var clockShimSource []byte

// clockShim is a preloaded library that shifts a server's wall clock. Setting the system's clock would
// affect all programs, Linux's time namespaces leave out the wall clock, and libfaketime does not work
// with the allocator of Debian's Redis.
const clockShim = "clockshim.so"

// clockDir returns the directory that contains the shim, and a file for each server whose clock
// is shifted.
func (s *slot) clockDir() string { return filepath.Join(s.dir, "clock") }

// clockEnv returns the environment that loads the shim into a server. dir is the path at which
// the server sees clockDir.
func (s *spec) clockEnv(dir string) map[string]string {
	return map[string]string{"LD_PRELOAD": dir + "/" + clockShim, "DISTLOCK_CLOCK": dir + "/" + s.name}
}

func (b *Bed) buildClockShim() error {
	const what = "server with a clock of its own"
	if runtime.GOOS != "linux" {
		return fmt.Errorf("testbed: a %s uses LD_PRELOAD, %w", what, errNeedsLinux)
	}
	if err := os.MkdirAll(b.slot.clockDir(), 0o755); err != nil {
		return err
	}
	shim := filepath.Join(b.slot.clockDir(), clockShim)
	cmd := exec.CommandContext(b.ended, "cc", "-shared", "-fPIC", "-O2", "-o", shim, "-x", "c", "-")
	cmd.Stdin = bytes.NewReader(clockShimSource)
	if out, err := cmd.CombinedOutput(); err != nil {
		return &MissingError{What: what, Why: fmt.Sprintf("the C compiler failed: %v %s", err, bytes.TrimSpace(out)), Help: aptGet("gcc libc6-dev")}
	}
	return errors.Join(share(b.slot.clockDir()), share(shim))
}

// share lets a server in a container, which runs as another user, read path whatever the umask
// is. The slot's directory keeps the users of this machine out.
func share(path string) error { return os.Chmod(path, 0o755) }

// ShiftClock sets the server's wall clock to the true time plus d. The server needs the option
// [OwnClock].
func (f Fault) ShiftClock(ctx context.Context, d time.Duration) error {
	return f.do(ctx, "shift the clock of", func(context.Context) error {
		if !f.s.spec.ownClock {
			return fmt.Errorf("it needs Redis or ZooKeeper with the option testbed.OwnClock(): %w", errors.ErrUnsupported)
		}
		// Replace the file, so that the server never reads half a number.
		path := filepath.Join(f.s.bed.slot.clockDir(), f.s.spec.name)
		if err := os.WriteFile(path+".new", binary.NativeEndian.AppendUint64(nil, uint64(d)), 0o644); err != nil {
			return err
		}
		if err := share(path + ".new"); err != nil {
			return err
		}
		return os.Rename(path+".new", path)
	})
}
