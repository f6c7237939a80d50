//go:build unix

package supervise

import "time"

// An instant is a reading of a clock that all processes share and that nobody sets. A message with
// an instant stays true however late it is read.
type instant time.Duration

const never = instant(1 << 62)

// instantOf converts t, or returns the present if t has passed. If the process is paused in the
// middle of the call, the result errs on the early side. So it does after the machine was suspended, which
// only the wall clock of t shows.
func instantOf(t time.Time) instant {
	base := now()
	return base.add(max(min(time.Until(t), time.Until(t.Round(0))), 0))
}

func (i instant) add(d time.Duration) instant { return i + instant(min(d, never.sub(i))) }
func (i instant) sub(j instant) time.Duration { return time.Duration(i - j) }
