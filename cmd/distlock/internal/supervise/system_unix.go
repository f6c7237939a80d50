//go:build unix && !linux

package supervise

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

func now() instant {
	var ts unix.Timespec
	if err := unix.ClockGettime(clockMonotonic, &ts); err != nil {
		panic(err)
	}
	return instant(ts.Nano())
}

func executable() (string, error)  { return os.Executable() }
func groupID(pid int) (int, error) { return unix.Getpgid(pid) }
func foreground() (int, error)     { return unix.IoctlGetInt(syscall.Stdin, unix.TIOCGPGRP) }
func setForeground(group int)      { _ = unix.IoctlSetPointerInt(syscall.Stdin, unix.TIOCSPGRP, group) }

// The rest stands in for what only Linux has.

func setName(string)                       {}
func dieWithParent() *syscall.SysProcAttr  { return &syscall.SysProcAttr{} }
func systemSignals() []os.Signal           { return nil }
func canTrackDescendants() bool            { return false }
func startTree(job Job) (int, tree, error) { return startGroup(job) }
func orphansOf(_, command int) tree        { return groupOf(command) }
func startReaper(int) (stop func())        { return func() {} }

type alarm struct{}

func newAlarm() alarm     { return alarm{} }
func (alarm) set(instant) {}
