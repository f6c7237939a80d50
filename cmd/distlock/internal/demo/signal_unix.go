//go:build linux || darwin

package demo

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
)

// detach gives cmd its own process group. So Ctrl-C does not reach it, and the system ends it with
// SIGHUP if it is frozen when its parent dies.
func detach(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} }

// freeze returns when all threads of p have stopped. They run on for a moment after the signal.
func freeze(p *os.Process) error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	for {
		var status syscall.WaitStatus
		switch _, err := syscall.Wait4(p.Pid, &status, syscall.WUNTRACED, nil); {
		case errors.Is(err, syscall.EINTR):
		case err == nil && (status.Exited() || status.Signaled()):
			return os.ErrProcessDone
		default:
			return err
		}
	}
}

func thaw(p *os.Process) error { return p.Signal(syscall.SIGCONT) }
