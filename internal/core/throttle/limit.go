package throttle

import "time"

const (
	restLimit  = 1024 // requests that a burst may send before the first reply
	batchLimit = 64   // about what one request of a driver can carry

	evidence = 8                       // so many misses are no chance
	weight   = 4                       // of a reply, in misses
	maxStall = 1250 * time.Millisecond // of a server that is not overloaded

	quickGrowth, slowGrowth = 2, 1.0 / 16 // of the window, for each reply

	memory = 4 * time.Second
)

// A limit says how many requests may run at a time. It does not try to tell a queue from distance or jitter. It acts on
// misses: requests whose callers have given up, or that a high load has delayed until renewals are in danger.
//
//  1. When nearly all requests miss, the limit is cut to a window of one request, as in TCP after a timeout.
//  2. Each reply widens the window, at first quickly. So the end of an outage costs only a few round trips.
//  3. If the misses come back, the server is overloaded. The window is cut again, and now grows quickly only up to a
//     quarter of the load that has failed.
//  4. A flood would bury the renewals before the first cut. So there is also a ceiling, which is never below batchLimit.
//  5. All this is forgotten when it has not been needed for a while.
type limit struct {
	ceiling    float64
	window     float64 // 0 until a cut
	threshold  float64 // at which the window stops growing quickly
	overloaded bool
	cutAt      time.Time
	servedAt   time.Time // when the newest request with a reply was sent
	wastedAt   time.Time // when a Further request last missed
	neededAt   time.Time // when the limit was last lowered, or has held a call back

	misses              int // minus the weight of the replies between them
	firstMiss, lastMiss time.Time
	firstTook           time.Duration
}

func (l *limit) value() int {
	if l.window == 0 {
		return int(l.ceiling)
	}
	return int(min(l.ceiling, l.window))
}

// answered records a reply. After a slow one, the ceiling is the load at which it would have used its whole budget.
func (l *limit) answered(now time.Time, s Slot) {
	used := now.Sub(s.sent).Seconds() / s.budget.Seconds()
	if l.ceiling = max(restLimit, s.load*9/8); used > 1.0/3 {
		l.ceiling, l.neededAt = max(batchLimit, min(l.ceiling, s.load/used)), now
	}
	if s.kind == Further { // its call has been counted
		return
	}
	if used > 1 && s.load > batchLimit/2 {
		l.missed(now, s)
		return
	}
	if l.misses = max(0, l.misses-weight); s.sent.After(l.servedAt) {
		l.servedAt = s.sent
	}
	switch {
	case l.window == 0, s.sent.Before(l.cutAt):
	case l.window < min(l.threshold, s.load/used): // beyond that load, renewals would be in danger again
		l.window = max(l.window, s.load) + quickGrowth
	default:
		l.window = max(l.window, s.load) + slowGrowth
	}
}

// missed records a miss, if it can be a sign of a queue at the server.
func (l *limit) missed(now time.Time, s Slot) {
	took := now.Sub(s.sent)
	switch {
	case s.kind == Retry, // its call has been counted
		s.sent.Before(l.cutAt),                       // the cut has dealt with it
		s.kind == First && s.sent.Before(l.servedAt), // it was overtaken
		s.waited > took/4:                            // the wait for the Slot is to blame
		return
	}
	count, maxGap := 1, took // misses that are farther apart do not add up
	if s.kind == Further {   // its call has waited for longer, and its first reply was in vain
		count, maxGap, l.wastedAt = weight+2, maxStall, now
	}
	if l.misses == 0 || s.sent.Sub(l.lastMiss) > maxGap {
		l.misses, l.firstMiss, l.firstTook = 0, now, took
	}
	l.misses, l.lastMiss = l.misses+count, now
	switch stall := min(took, l.firstTook) + now.Sub(l.firstMiss); {
	case l.misses >= evidence && (l.overloaded || stall > min(maxStall, s.budget)):
		l.cut(now, s)
	case l.misses >= batchLimit && s.kind == First: // one batch of first replies must not cancel all Further misses
		l.misses, l.ceiling, l.neededAt = batchLimit, batchLimit, now
	}
}

func (l *limit) cut(now time.Time, s Slot) {
	switch {
	case l.window == 1: // the same trouble goes on
	case l.window > 1, l.servedAt.After(l.firstMiss) && l.wastedAt.After(l.firstMiss): // the server does answer, so this is no outage
		l.threshold, l.overloaded = s.load/4, true
	default:
		l.threshold = max(batchLimit, s.load/8) // the calls that have piled up overstate the need
	}
	l.window, l.misses, l.cutAt, l.neededAt = 1, 0, now, now
}

func (l *limit) expire(now time.Time) {
	if now.Sub(l.neededAt) > memory {
		l.ceiling, l.window, l.overloaded = max(l.ceiling, restLimit), 0, false
	}
}
