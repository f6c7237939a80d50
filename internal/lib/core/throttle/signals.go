package throttle

import (
	"math"
	"time"
)

const (
	noise    = 25 * time.Millisecond  // a delay that needs no explanation
	interval = 200 * time.Millisecond // a queue that lasts for less is a burst
	evidence = 10                     // so many slow requests in a row are no jitter
	window   = 2 * time.Second        // for which an observation counts
	longIdle = time.Minute            // without a request, after which a silence is forgotten
)

// A serverQueue tells a queue at the server from distance, jitter and bursts, as CoDel does: a queue stands if all
// requests have taken longer than usual for an interval. At a low rate, that could be chance, so there must also be
// enough of them. One that takes twice the usual time counts twice (TestStandingQueue).
type serverQueue struct {
	baseline  baseline
	slowSince time.Time // when the first of these requests has ended; zero if there is none
	slow      float64   // their count
	stoodAt   time.Time // when a queue was last seen
	emptyAt   time.Time // when the latest request without a delay was sent

	// Only requests that have ended count, or one that hangs on a dead shard would make all others look slow.
	silence   time.Duration // for which requests have waited in vain since repliedAt
	repliedAt time.Time
	endedAt   time.Time // of the latest request
}

// usualDelay returns the longest time that a reply takes without a queue.
func (q *serverQueue) usualDelay() time.Duration {
	return q.baseline.value()*9/8 + noise
}

func (q *serverQueue) stands() bool { return !q.slowSince.IsZero() && q.stoodAt.After(q.slowSince) }

func (q *serverQueue) endSilence(now time.Time) { q.silence, q.repliedAt, q.endedAt = 0, now, now }

// silenceAt returns the silence that still counts at the time t. An idle Client does not see the end of an outage.
func (q *serverQueue) silenceAt(t time.Time) time.Duration {
	if t.Sub(q.endedAt) >= longIdle {
		return 0
	}
	return q.silence
}

func (q *serverQueue) answered(now, sent time.Time) {
	q.endSilence(now)
	if q.baseline.add(now, now.Sub(sent)); !q.delayed(now, now.Sub(sent)) {
		q.empty(sent)
	}
}

// unanswered reports whether the request may have waited in the queue. One that was overtaken has not: it was lost, or
// went to a dead shard.
func (q *serverQueue) unanswered(now, sent time.Time) bool {
	waited := now.Sub(sent)
	q.silence, q.endedAt = q.silenceAt(sent)+min(waited, now.Sub(q.endedAt)), now
	q.silence = max(q.silence, min(waited, now.Sub(q.repliedAt))) // a shorter request may have ended just before
	if q.emptyAt.After(sent) {
		return false
	}
	q.delayed(now, max(waited, q.silence/2)) // or callers with less time than the usual delay would never find a queue
	return true
}

// empty records that nothing was waiting at the time t.
func (q *serverQueue) empty(t time.Time) { q.slowSince, q.emptyAt = time.Time{}, t }

// delayed reports whether a request has taken longer than usual, and records it if so.
func (q *serverQueue) delayed(now time.Time, delay time.Duration) bool {
	ratio := delay.Seconds() / q.usualDelay().Seconds()
	if ratio <= 1 {
		return false
	}
	if q.slowSince.IsZero() {
		q.slowSince, q.slow = now, 0
	}
	if q.slow += ratio; q.slow >= evidence && now.Sub(q.slowSince) >= interval {
		q.stoodAt = now
	}
	return true
}

// A baseline is the delay of the fastest reply in the present window and the one before. It does not rise beyond
// maxDelay, or a lasting overload could carry it along until renewals time out.
type baseline struct {
	began             time.Time
	present, previous time.Duration
}

func (b *baseline) add(now time.Time, delay time.Duration) {
	switch {
	case b.stale(now):
		*b = baseline{now, delay, delay}
	case now.Sub(b.began) > window:
		*b = baseline{b.began.Add(window), min(delay, max(b.present, maxDelay)), b.present}
	default:
		b.present = min(b.present, delay)
	}
}

func (b *baseline) stale(now time.Time) bool { return now.Sub(b.began) > 2*window }

// value assumes a distant server if there has been no reply.
func (b *baseline) value() time.Duration {
	if b.began.IsZero() {
		return probe
	}
	return min(b.present, b.previous)
}

// failures tells whether most calls give up without a reply. It compares them with the calls that begin, too: just
// after the delay has risen, the only ones that end are those that hang up (TestHangUpsAfterARiseOfLatency).
type failures struct {
	begun, ended, failed float64
	at                   time.Time
}

func (f *failures) begin(now time.Time) {
	f.fade(now)
	f.begun++
}

func (f *failures) end(now time.Time, kind Kind, failed bool) {
	if f.fade(now); kind == First { // otherwise its call has been counted
		f.ended++
	}
	if failed {
		f.failed++
	}
}

// fade lets the figures cover about an interval. While calls keep coming, they also cover enough to be evidence.
func (f *failures) fade(now time.Time) {
	weight := math.Exp(-now.Sub(f.at).Seconds() / interval.Seconds())
	if now.Sub(f.at) < window {
		weight = max(weight, evidence/max(evidence, f.begun, f.ended, f.failed))
	}
	*f = failures{f.begun * weight, f.ended * weight, f.failed * weight, now}
}

func (f *failures) most() bool { return f.failed > max(f.begun, f.ended)/2 }
