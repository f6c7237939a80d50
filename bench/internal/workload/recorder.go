package workload

import (
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"example.com/distlock/bench/internal/results"
)

// A recorder keeps durations from 1 ns to 2 minutes with three significant digits. It is
// not safe for concurrent use.
type recorder struct{ h *hdrhistogram.Histogram }

const longest = 2 * time.Minute

func newRecorder() *recorder {
	return &recorder{hdrhistogram.New(1, int64(longest), 3)}
}

// add records d. Durations out of range are recorded as the nearest limit, so that a wait
// of three minutes does not vanish from the percentiles.
func (r *recorder) add(d time.Duration) {
	// The only possible error is "out of range", which min and max prevent.
	_ = r.h.RecordValue(int64(min(max(d, 1), longest)))
}

func (r *recorder) quantiles() results.Quantiles {
	if r.h.TotalCount() == 0 {
		return results.Quantiles{}
	}
	at := func(q float64) time.Duration { return time.Duration(r.h.ValueAtQuantile(q)) }
	return results.Quantiles{
		Count: r.h.TotalCount(),
		P50:   at(50), P90: at(90), P99: at(99), P999: at(99.9),
		Max: time.Duration(r.h.Max()),
	}
}

// jain returns Jain's fairness index of shares: 1 if all shares are equal, 1/n if one of n
// has everything, and 0 if all shares are 0.
func jain(shares []int64) float64 {
	var sum, squares float64
	for _, s := range shares {
		sum += float64(s)
		squares += float64(s) * float64(s)
	}
	if squares == 0 {
		return 0
	}
	return sum * sum / (float64(len(shares)) * squares)
}
