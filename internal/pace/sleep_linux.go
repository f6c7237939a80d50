package pace

import (
	"syscall"
	"time"
)

// sleep blocks the thread for d.
func sleep(d time.Duration) {
	left := syscall.NsecToTimespec(int64(d))
	for {
		// After a signal, left contains the rest of the time.
		if err := syscall.Nanosleep(&left, &left); err != syscall.EINTR {
			return
		}
	}
}
