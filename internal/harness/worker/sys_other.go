//go:build !unix || aix

package worker

import (
	"errors"
	"os"
	"syscall"
)

// CanFreeze reports whether this system can freeze a process.
const CanFreeze = false

var errNoSignals = errors.New("freezing a process needs a system such as Linux or macOS")

func attributes() *syscall.SysProcAttr { return nil }
func freeze(*os.Process) error         { return errNoSignals }
func thaw(*os.Process) error           { return errNoSignals }

// diedOfKill knows the status that Process.Kill sets on Windows. A panic has status 2.
func diedOfKill(state *os.ProcessState) bool { return !state.Exited() || state.ExitCode() == 1 }
