package queue

import (
	"testing"
	"time"
)

const ms = time.Millisecond

func TestWastedTurnsDoubleTheReserve(t *testing.T) {
	var r reserve
	now := time.Now()
	for n := range 10 {
		want := min(4*ms<<n, 1024*ms)
		r.wasted(now, 1024*ms, false)
		if enough := now.Add(want); r.skips(now, Caller{Deadline: enough}) || !r.skips(now, Caller{Deadline: enough.Add(-1)}) {
			t.Errorf("the reserve is %v, want %v", r.value(now), want)
		}
	}
}

func TestReserveFades(t *testing.T) {
	for timeout, life := range map[time.Duration]time.Duration{time.Second: 10 * time.Second, time.Hour: time.Minute} {
		var r reserve
		now := time.Now()
		r.wasted(now, timeout, false)
		if half, end := r.value(now.Add(life/2)), r.value(now.Add(life)); half != r.size/2 || end != 0 {
			t.Errorf("a reserve of %v is %v after %v, and %v after %v", r.size, half, life/2, end, life)
		}
	}
}

func TestCancelsAsTimeouts(t *testing.T) {
	for name, test := range map[string]struct {
		after           []time.Duration
		canceled, skips bool
	}{
		"cancels after the same time": {[]time.Duration{1010 * ms, time.Second}, true, true},
		"cancels at random":           {[]time.Duration{900 * ms, 300 * ms, 700 * ms, time.Second}, true, false},
		"deadlines":                   {[]time.Duration{time.Second, time.Second}, false, false},
	} {
		var r reserve
		now := time.Now()
		for _, after := range test.after {
			r.wasted(now, after, test.canceled)
		}
		if r.skips(now, Caller{Arrived: now.Add(-999 * ms), Deadline: now.Add(time.Minute), Cancelable: true}) != test.skips {
			t.Errorf("after %s, skips = %t for a caller of that age with a minute left", name, !test.skips)
		}
	}
}
