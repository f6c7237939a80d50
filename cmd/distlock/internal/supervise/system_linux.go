package supervise

import (
	"os"
	"syscall"
	"time"
	"unsafe"
)

// Constants of Linux that package syscall lacks.
const (
	clockBoottime       = 7 // goes on while the machine is suspended, as a lease does
	timerAbstime        = 1
	prSetChildSubreaper = 36
)

func now() instant {
	var ts syscall.Timespec
	if _, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&ts)), 0); errno != 0 {
		panic(errno)
	}
	return instant(ts.Nano())
}

// executable returns the program's file, even if an upgrade has replaced it.
func executable() (string, error) {
	const self = "/proc/self/exe"
	if _, err := os.Stat(self); err == nil {
		return self, nil
	}
	return lookPath(os.Args[0])
}

// setName sets the name that ps and pkill see. It must run on the main thread.
func setName(name string) {
	text := []byte(name + "\x00")
	_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_NAME, uintptr(unsafe.Pointer(&text[0])), 0)
}

// becomeSubreaper makes this process the parent of its orphaned descendants, if it can.
func becomeSubreaper() bool {
	_, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, prSetChildSubreaper, 1, 0)
	return errno == 0
}

// peekChildren returns a child that has ended, or 0, without reaping it. It also reports whether this
// process has any children, dead or alive.
func peekChildren() (ended int, exist bool) {
	// WALL is not needed for orphans, and waitid refuses it before Linux 4.7.
	const all, options = 0, syscall.WEXITED | syscall.WNOHANG | syscall.WNOWAIT
	var info struct { // siginfo_t
		_   [3]int32
		_   [0]uintptr // aligns the union
		pid int32
		_   [112]byte
	}
	_, _, errno := syscall.RawSyscall6(syscall.SYS_WAITID, all, 0, uintptr(unsafe.Pointer(&info)), options, 0, 0)
	return int(info.pid), errno != syscall.ECHILD
}

// dieWithParent returns the attributes of a process that is killed when the calling thread ends.
func dieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// systemSignals returns SIGPWR and the real-time signals that Go lets a program catch.
func systemSignals() []os.Signal {
	signals := []os.Signal{syscall.SIGPWR}
	for s := syscall.Signal(35); s <= 64; s++ {
		signals = append(signals, s)
	}
	return signals
}

// groupID returns the process group of pid, or of this process if pid is 0.
func groupID(pid int) (int, error) { return syscall.Getpgid(pid) }

// sessionID returns the session of a child that was not reaped, or of this process if pid is 0.
func sessionID(pid int) int {
	id, _, _ := syscall.RawSyscall(syscall.SYS_GETSID, uintptr(pid), 0, 0)
	return int(id)
}

// foreground returns the process group that has the terminal at stdin.
func foreground() (int, error) {
	var group int32
	if _, _, errno := syscall.RawSyscall(syscall.SYS_IOCTL, 0, syscall.TIOCGPGRP, uintptr(unsafe.Pointer(&group))); errno != 0 {
		return 0, errno
	}
	return int(group), nil
}

// setForeground gives the terminal at stdin to a process group, unless the terminal is gone.
func setForeground(group int) {
	id := int32(group)
	_, _, _ = syscall.RawSyscall(syscall.SYS_IOCTL, 0, syscall.TIOCSPGRP, uintptr(unsafe.Pointer(&id)))
}

// An alarm is a timer of the kernel that sends SIGCONT to this process. Unlike Go's timers, it works
// if the process is stopped, and is on time after the machine was suspended. It is only a second line
// of defence, so its errors do not count.
type alarm struct{ id int32 }

func newAlarm() alarm {
	event := struct { // struct sigevent; the zero in notify is SIGEV_SIGNAL
		value         uintptr
		signo, notify int32
		_             [64]byte
	}{signo: int32(syscall.SIGCONT)}
	a := alarm{-1}
	_, _, _ = syscall.RawSyscall(syscall.SYS_TIMER_CREATE, clockBoottime, uintptr(unsafe.Pointer(&event)), uintptr(unsafe.Pointer(&a.id)))
	return a
}

// set makes a ring at the time at, and then repeatedly, in case the process is stopped again.
func (a alarm) set(at instant) {
	spec := struct{ interval, value syscall.Timespec }{
		syscall.NsecToTimespec(int64(20 * time.Millisecond)),
		syscall.NsecToTimespec(int64(min(at, now().add(time.Hour)))), // seconds may have 32 bits
	}
	_, _, _ = syscall.RawSyscall6(syscall.SYS_TIMER_SETTIME, uintptr(a.id), timerAbstime, uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
}
