// Package precise waits more precisely than Go's timers do. On Linux, an idle runtime rounds
// a sleep up to whole milliseconds, which is longer than a round trip in a data centre.
package precise

import "time"

// Window is the last part of a wait, in which SleepUntil uses no timer of the runtime. A caller that must
// be able to cancel a long wait uses a timer until Window before the end, and then SleepUntil.
const Window = 2 * time.Millisecond

// SleepUntil blocks until t. It never returns early, and it does not spin. On an idle Linux
// machine it returns about 0.1 ms late. On other systems it is as precise as [time.Sleep].
func SleepUntil(t time.Time) {
	if d := time.Until(t); d > Window {
		time.Sleep(d - Window)
	}
	if d := time.Until(t); d > 0 {
		sleep(d)
	}
}
