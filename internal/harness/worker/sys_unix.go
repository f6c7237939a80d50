//go:build unix && !aix

package worker

import (
	"errors"
	"os"
	"syscall"
)

// CanFreeze reports whether this system can freeze a process.
const CanFreeze = true

// freeze waits for the stop, since threads run on for a moment after the signal.
func freeze(p *os.Process) error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	for {
		var status syscall.WaitStatus
		switch _, err := syscall.Wait4(p.Pid, &status, syscall.WUNTRACED, nil); {
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.ECHILD), err == nil && (status.Exited() || status.Signaled()):
			return os.ErrProcessDone
		default:
			return err
		}
	}
}

func thaw(p *os.Process) error { return p.Signal(syscall.SIGCONT) }

// diedOfKill is false if the process had ended before the signal came. state is nil if freeze saw the end.
func diedOfKill(state *os.ProcessState) bool {
	return state != nil && state.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL
}
