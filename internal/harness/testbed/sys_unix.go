//go:build linux || darwin

package testbed

import (
	"os"
	"os/exec"
	"syscall"
)

const supported = true

// tryLock tries to get an exclusive lock on an open file, without waiting. The lock ends
// when all copies of the file descriptor are closed, or the processes that have them have
// ended.
func tryLock(f *os.File) bool {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}

// waitLock waits for an exclusive lock on an open file.
func waitLock(f *os.File) error {
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX)
		if err != syscall.EINTR {
			return err
		}
	}
}

// detach starts a command in its own process group. So Ctrl-C in the terminal reaches
// only this process, which can then stop its servers cleanly.
func detach(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
}

func pauseProcess(p *os.Process) error {
	err := p.Signal(syscall.SIGSTOP)
	if err == nil {
		awaitStop(p.Pid)
	}
	return err
}

func resumeProcess(p *os.Process) error { return p.Signal(syscall.SIGCONT) }
