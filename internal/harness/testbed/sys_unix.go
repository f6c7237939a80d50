//go:build linux || darwin

package testbed

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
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

// pauseProcess stops a process, and on Linux waits until it has stopped. On a busy machine, its other threads go on
// answering requests until the main one has taken the signal.
func pauseProcess(p *os.Process) error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	for began := time.Now(); stillRuns(p.Pid) && time.Since(began) < 5*time.Second; {
		time.Sleep(100 * time.Microsecond)
	}
	return nil
}

func stillRuns(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && !bytes.Contains(stat, []byte(") T "))
}

func resumeProcess(p *os.Process) error { return p.Signal(syscall.SIGCONT) }
