package task

import (
	"math"
	"testing"
	"time"
)

func TestBackoff(t *testing.T) {
	for b, pauses := range map[Backoff][]time.Duration{
		{First: 4, Max: 20, Factor: 2}: {4, 8, 16, 20, 20},
		{First: 1, Max: 9, Factor: 3}:  {1, 3, 9, 9},
		{First: 5, Max: 2, Factor: 2}:  {2, 2},
	} {
		var last time.Duration
		for n, want := range pauses {
			if last = b.Next(last); last != want || b.Pause(n) != want {
				t.Errorf("%+v: pause %d is %v by Next and %v by Pause, want %v", b, n, last, b.Pause(n), want)
			}
		}
		if got := b.Pause(math.MaxInt); got != b.Max {
			t.Errorf("%+v: the pause after a long outage is %v", b, got)
		}
	}
}
