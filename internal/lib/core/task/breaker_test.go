package task

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Breaker
		want := func(retries int, when string) {
			n := 0
			for ; n < 100 && b.Allow(); n++ {
				b.Record(false)
			}
			if n != retries {
				t.Errorf("%s: %d failing retries are allowed, want %d", when, n, retries)
			}
		}
		want(breakAfter, "at first")
		time.Sleep(trialGap)
		want(1, "a second later")
		b.Record(true)
		want(breakAfter, "after a success")
		time.Sleep(3 * MaxCall)
		want(breakAfter, "after a quiet time")
	})
}
