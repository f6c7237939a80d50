package throttle

import (
	"math"
	"time"
)

const (
	firstLimit = 1024
	minLimit   = 2
	spare      = 8 // for calls that arrive together by chance
	// A request that times out lowers the limit by shrink, and a slow reply raises it by grow. So it settles where
	// one request in 40 is wasted.
	shrink, grow = 2, 0.05
	// A reply is late after 60 % of its timeout, or later if a lone request is nearly that slow, but within
	// these bounds. maxLate protects the renewals, which wait as long as other requests.
	minLate, maxLate = 250 * time.Millisecond, 2 * time.Second
)

// A limit learns how many requests may run at a time. A long round trip alone does not lower it, since that
// may be mere distance.
type limit struct {
	useful float64 // with more requests, callers give up before their replies
	safe   float64 // with more, replies would come too late, if the server goes on at the rate of the last one

	fastest, latest time.Duration // of the replies; 0 before the first
	alone           time.Duration // the round trip without this Client's load
	tooLong         time.Duration // of the last request that has timed out
	hadRoom         time.Time     // when the latest request with a quick reply was sent
}

func (l *limit) value() int { return int(max(minLimit, min(l.useful, l.safe))) }

// answered records a reply. calm says that no caller waits or has timed out lately.
func (l *limit) answered(s Slot, took time.Duration, calm bool) {
	if l.latest = took; l.fastest == 0 || took < l.fastest {
		l.fastest = took
	}
	if s.among <= minLimit || took < l.alone {
		l.alone = took
	}
	among, quick := float64(s.among), l.isQuick(took)
	switch {
	case calm && l.useful < firstLimit:
		l.useful = firstLimit
	case l.useful > 2*among+spare: // the reply says nothing about so many requests
	case quick, took < l.tooLong/4:
		l.useful = max(l.useful, among) + 1 // doubles in a round trip
	default:
		l.useful += grow
	}
	l.safe = math.Inf(1)
	late := min(max(s.timeout*3/5, min(s.timeout, l.alone*3/2), minLate), maxLate)
	if quick {
		l.hadRoom = s.sent
	} else if took > late/4 {
		l.safe = among * late.Seconds() / took.Seconds()
	}
}

// unanswered records a request without a reply. It reports whether it has lowered the limit.
func (l *limit) unanswered(s Slot, took time.Duration, running int) bool {
	switch {
	case took < l.latest && l.latest <= took+s.waited: // without its wait, it would have had a reply
		return false
	case took < l.alone: // no limit would have helped
		return false
	case l.isQuick(took) && took < minLate: // a refused connection; in an overload, even the fastest reply may be slow
		return false
	case l.hadRoom.After(s.sent): // a dead shard
		return false
	}
	l.useful, l.tooLong = max(minLimit, min(l.useful, float64(running+spare))-shrink), took
	return true
}

func (l *limit) isQuick(took time.Duration) bool { return took < 2*l.fastest+10*time.Millisecond }
