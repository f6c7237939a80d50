package precise

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// sleep waits for a kernel timer through the runtime's network poller. nanosleep would be as
// precise, but each sleeper would keep one of the GOMAXPROCS threads from other goroutines.
func sleep(d time.Duration) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		time.Sleep(d)
		return
	}
	timer := os.NewFile(uintptr(fd), "timer")
	defer timer.Close()
	err = unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil)
	if err == nil {
		_, err = timer.Read(make([]byte, 8)) // the number of expirations
	}
	if err != nil {
		time.Sleep(d)
	}
}
