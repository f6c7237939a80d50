package throttle

import (
	"cmp"
	"time"
)

const (
	minLimit, restLimit = 1, 1024

	alpha    = 0.25            // what each Client adds to the server's queue, so that all get the same share
	maxDelay = 2 * time.Second // of a reply; renewals wait in the same queue, and must not time out
)

// A limit says how many requests may run at a time. It follows the window of FAST TCP, a descendant of TCP Vegas,
// but aims at a delay that the callers can afford:
//
//  1. Each reply sets the limit to load × target / delay + alpha. The load is the number of requests that ran with
//     this one. The target is half the request's timeout, or the usual delay if that is longer (TestLimitFollowsDelay).
//  2. The limit falls only while a queue stands at the server (TestLimitFallsOnlyWithAQueue). It rises in steps, or it
//     would let in a burst: by alpha × target / delay, from at least the load to at most twice the load
//     (TestLimitRisesInSteps).
//  3. If most calls give up in such a queue, they have less time than their timeouts say. The limit is halved, and
//     the target becomes a third of the time that they are seen to wait (TestLimitHalvesWhenMostCallsFail).
//  4. All this is forgotten when no queue has stood for two windows (TestLimitForgets).
//
// For example, a server grants 100 locks a second, 200 calls arrive, and each has a timeout of 1 s. The queue
// grows, until a request among 60 takes 600 ms. That gives a limit of 60 × 500 / 600 = 50. With 50 requests, each takes
// 500 ms, and the other calls wait in the process. If the overload lasts, that delay comes to count as usual, and
// the limit creeps up until the third rule shortens the queue. If instead the server moves 600 ms away, the limit
// falls at first too. But within two windows, 600 ms is the usual delay, and the limit grows until nobody waits.
type limit struct {
	size     float64
	queue    serverQueue
	failures failures
	patience time.Duration // of the callers, for one reply; 0 until a halving
	halvedAt time.Time
}

func (l *limit) value() int { return max(minLimit, int(l.size)) }

// answered records the reply to the request of s.
func (l *limit) answered(now time.Time, s Slot) {
	delay := max(now.Sub(s.sent), 1)
	l.queue.answered(now, s.sent)
	l.failures.end(now, s.kind, false)
	if l.patience > 0 {
		l.learnPatience(s, delay)
	}
	target := max(l.queue.usualDelay(), min(cmp.Or(l.patience/3, s.timeout/2), maxDelay))
	room := target.Seconds() / delay.Seconds()
	ceiling := min(max(l.size, s.load)+alpha*room, max(l.size, 2*s.load))
	size := min(s.load*room+alpha, ceiling)
	if (size > l.size || l.queue.stands()) && !s.sent.Before(l.halvedAt) { // an earlier request would undo the halving
		l.size = size
	}
}

// failed records an error reply. Its call will retry until it gives up, but not because of a queue. So the reply counts
// like a call that was served.
func (l *limit) failed(now time.Time) {
	l.queue.endSilence(now)
	l.failures.end(now, First, false)
}

// unanswered records that nobody waits for the reply to the request of s any more.
func (l *limit) unanswered(now time.Time, s Slot) {
	if !l.queue.unanswered(now, s.sent) {
		return
	}
	if l.failures.end(now, s.kind, true); l.queue.stands() && l.failures.most() {
		l.size, l.halvedAt = min(l.size, s.load/2), now
		l.learnPatience(s, now.Sub(s.sent))
	}
}

// learnPatience takes the longest wait, since those that hang up early are the first to fail in a pause. But a Further
// request belongs to a call that needs several replies, and so has less time for each.
func (l *limit) learnPatience(s Slot, waited time.Duration) {
	if s.kind == Further || waited > l.patience {
		l.patience = waited
	}
}

// expire applies the last rule. While the limit is in use, it rises in steps instead: all waiting calls at once
// might overload the server again.
func (l *limit) expire(now time.Time, inUse bool) {
	if now.Sub(l.queue.stoodAt) <= 2*window {
		return
	}
	if l.patience = 0; inUse {
		return
	}
	l.size = max(l.size, restLimit)
	if l.queue.baseline.stale(now) {
		l.queue.baseline = baseline{}
	}
}
