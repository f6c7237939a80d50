//go:build unix && !aix && !linux

package worker

import "syscall"

// attributes give the process its own process group. So Ctrl-C does not reach it, and the system ends it
// with SIGHUP if it is frozen when its parent dies.
func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
