package task

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Breaker
		fail := func() {
			for range breakAfter {
				b.Record(true, false)
			}
		}
		want := func(when string, retries ...int) {
			if got := slices.DeleteFunc([]int{3, 4, 5, maxSkipped}, func(n int) bool { return !b.Allow(n) }); !slices.Equal(got, retries) {
				t.Errorf("%s, the retries %v are allowed, want %v", when, got, retries)
			}
		}
		fail()
		time.Sleep(40 * time.Millisecond)
		want("after many failures", 3, maxSkipped)
		want("right after a trial", maxSkipped)
		time.Sleep(10 * time.Millisecond)
		want("soon after an early trial", 3, maxSkipped)
		b.Record(false, true)
		want("while other requests succeed", 4, maxSkipped)
		b.Record(true, true)
		want("after a retry has succeeded", 3, 4, 5, maxSkipped)
		fail()
		time.Sleep(3 * MaxCall)
		want("after a quiet time", 3, 4, 5, maxSkipped)
	})
}
