package worker

import "syscall"

// attributes keep Ctrl-C away with a process group, and kill the process when its parent dies. A frozen
// process would miss the end of its input.
func attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
