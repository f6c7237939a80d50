package conformance

import (
	"sync"
	"time"
)

// A stallMeter measures how long this process was stalled since the meter was started.
type stallMeter struct{ began time.Time }

// stalls has the delays of a timer that runs while there are meters. They share it, since
// it takes CPU time.
var stalls stallLog

type stallLog struct {
	mu     sync.Mutex
	meters int
	quit   chan struct{}
	last   time.Time // when this process was last seen running
	list   []stall
}

type stall struct {
	end    time.Time
	length time.Duration
}

const stallStep, stallNoise = 2 * time.Millisecond, time.Millisecond

// startStallMeter returns a meter, which the caller must stop.
func startStallMeter() stallMeter {
	stalls.mu.Lock()
	defer stalls.mu.Unlock()
	if stalls.meters++; stalls.meters == 1 {
		stalls.quit, stalls.last, stalls.list = make(chan struct{}), time.Now(), nil
		go stalls.watch(stalls.quit)
	}
	return stallMeter{time.Now()}
}

func (stallMeter) stop() {
	stalls.mu.Lock()
	defer stalls.mu.Unlock()
	if stalls.meters--; stalls.meters == 0 {
		close(stalls.quit)
	}
}

// worst returns the largest sum of stalls within any period of length span. With a span of
// 0, it returns the longest single stall.
func (m stallMeter) worst(span time.Duration) (worst time.Duration) {
	stalls.mu.Lock()
	defer stalls.mu.Unlock()
	stalls.note() // after a stall, the caller may run before watch does
	var recent []stall
	var sum time.Duration
	for _, s := range stalls.list {
		if s.length = min(s.length, s.end.Sub(m.began)); s.length <= 0 {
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

func (l *stallLog) watch(quit <-chan struct{}) {
	tick := time.NewTicker(stallStep)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			l.mu.Lock()
			l.note()
			l.mu.Unlock()
		case <-quit:
			return
		}
	}
}

// note records that this process is running. The mutex is held.
func (l *stallLog) note() {
	now := time.Now()
	if late := now.Sub(l.last) - stallStep; late >= stallNoise {
		l.list = append(l.list, stall{now, late})
	}
	l.last = now
}
