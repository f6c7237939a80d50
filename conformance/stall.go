package conformance

import (
	"sync"
	"time"
)

// retryIfStalled runs a check that can fail if the process gets too little CPU time, such
// as a check that a lock with a short TTL is renewed. If fn returns an error, and the
// process was stalled for more than tolerance in total within any period of length span,
// fn runs again. Each attempt must use a different lock name.
func (e *env) retryIfStalled(tolerance, span time.Duration, fn func(attempt string) error) {
	e.Helper()
	const attempts = 5
	for n := range attempts {
		meter := startStallMeter(span)
		stop := sync.OnceValue(meter.stop)
		defer stop() // fn may end the case
		err := fn("attempt" + string(rune('1'+n)))
		stalled := stop()
		switch {
		case err == nil:
			return
		case stalled <= tolerance || n == attempts-1:
			e.Fatalf("%v (this process was stalled for %v)", err, stalled)
		}
		e.Logf("retrying, since this process was stalled for %v, more than %v: %v", stalled, tolerance, err)
	}
}

// stallMeter measures how long this process was stalled. It adds up the delays of a
// timer, and returns the largest sum within any period of length span. With a span of 0,
// it returns the longest single delay.
type stallMeter struct {
	quit chan struct{}
	done chan time.Duration
}

func startStallMeter(span time.Duration) *stallMeter {
	m := &stallMeter{quit: make(chan struct{}), done: make(chan time.Duration, 1)}
	go func() {
		const step, noise = 2 * time.Millisecond, time.Millisecond
		type stall struct {
			end  time.Time
			late time.Duration
		}
		var recent []stall
		var sum, worst time.Duration
		last := time.Now()
		note := func() {
			now := time.Now()
			late := now.Sub(last) - step
			last = now
			if late < noise {
				return
			}
			recent = append(recent, stall{now, late})
			sum += late
			for now.Sub(recent[0].end) > span {
				sum -= recent[0].late
				recent = recent[1:]
			}
			worst = max(worst, sum)
		}
		tick := time.NewTicker(step)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				note()
			case <-m.quit:
				note()
				m.done <- worst
				return
			}
		}
	}()
	return m
}

func (m *stallMeter) stop() time.Duration {
	close(m.quit)
	return <-m.done
}
