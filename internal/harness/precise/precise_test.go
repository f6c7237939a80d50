package precise

import (
	"testing"
	"time"
)

func TestSleepUntilIsNeverEarly(t *testing.T) {
	for _, d := range []time.Duration{-time.Hour, 0, 300 * time.Microsecond, Window, 3 * Window} {
		end := time.Now().Add(d)
		SleepUntil(end)
		if early := time.Until(end); early > 0 {
			t.Errorf("a wait of %v ended %v early", d, early)
		}
	}
	SleepUntil(time.Time{})
}

// BenchmarkSleepUntil reports how late SleepUntil returns.
func BenchmarkSleepUntil(b *testing.B) {
	var late time.Duration
	for b.Loop() {
		end := time.Now().Add(500 * time.Microsecond)
		SleepUntil(end)
		late += time.Since(end)
	}
	b.ReportMetric(float64(late.Microseconds())/float64(b.N), "µs-late/op")
}
