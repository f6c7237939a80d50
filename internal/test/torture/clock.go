//go:build linux

package torture

import (
	"time"

	"golang.org/x/sys/unix"
)

// A clock is the reading of the system's monotonic clock at the start of a run. Go's own monotonic
// times mean nothing to another process.
type clock int64

func newClock() clock { return clock(clock(0).now()) }

func (c clock) now() instant {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		panic(err)
	}
	return instant(ts.Nano() - int64(c))
}

// at converts t. If the process is paused meanwhile, the result is too early, and never too late.
func (c clock) at(t time.Time) instant {
	now := c.now()
	return now.add(time.Until(t))
}
