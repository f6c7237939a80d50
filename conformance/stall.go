package conformance

import (
	"slices"
	"sync"
	"time"
)

// A stallLog records when something that is done again and again has taken longer than usual.
type stallLog struct {
	mu     sync.Mutex
	due    time.Time // when the present step should end; zero before the first
	stalls []stall
}

type stall struct {
	end    time.Time
	length time.Duration
}

// stallNoise is the length below which a delay is no stall.
const stallNoise = time.Millisecond

// expect ends the present step, and begins one that should take no longer than usual.
func (l *stallLog) expect(usual time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stalls = append(l.stalls, l.present()...)
	l.due = time.Now().Add(usual)
}

// present returns the stall that is still going on, if there is one. The mutex is held.
func (l *stallLog) present() []stall {
	now := time.Now()
	if late := now.Sub(l.due); !l.due.IsZero() && late >= stallNoise {
		return []stall{{now, late}}
	}
	return nil
}

// worst returns the largest sum of the stalls after since, within any period of length span. With a span of
// 0, it returns the longest single stall.
func (l *stallLog) worst(since time.Time, span time.Duration) (worst time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var recent []stall
	var sum time.Duration
	for _, s := range slices.Concat(l.stalls, l.present()) {
		if s.length = min(s.length, s.end.Sub(since)); s.length <= 0 {
			continue
		}
		recent = append(recent, s)
		sum += s.length
		for s.end.Sub(recent[0].end) > span {
			sum -= recent[0].length
			recent = recent[1:]
		}
		worst = max(worst, sum)
	}
	return worst
}
