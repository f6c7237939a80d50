package bench

import (
	"encoding/json"
	"math"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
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

func (r *recorder) merge(o *recorder) { r.h.Merge(o.h) }

func (r *recorder) quantiles() Quantiles {
	if r.h.TotalCount() == 0 {
		return Quantiles{}
	}
	at := func(q float64) time.Duration { return time.Duration(r.h.ValueAtQuantile(q)) }
	return Quantiles{
		Count: r.h.TotalCount(),
		P50:   at(50), P90: at(90), P99: at(99), P999: at(99.9),
		Max: time.Duration(r.h.Max()),
	}
}

// Quantiles summarizes recorded durations. If Count is 0, the other fields have no meaning.
type Quantiles struct {
	Count                    int64
	P50, P90, P99, P999, Max time.Duration
}

type quantilesJSON struct {
	Count int64   `json:"count"`
	P50   float64 `json:"p50_us"`
	P90   float64 `json:"p90_us"`
	P99   float64 `json:"p99_us"`
	P999  float64 `json:"p999_us"`
	Max   float64 `json:"max_us"`
}

// MarshalJSON writes durations in microseconds. If Count is 0, it writes null.
func (q Quantiles) MarshalJSON() ([]byte, error) {
	if q.Count == 0 {
		return []byte("null"), nil
	}
	us := func(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1000 }
	return json.Marshal(quantilesJSON{q.Count, us(q.P50), us(q.P90), us(q.P99), us(q.P999), us(q.Max)})
}

// UnmarshalJSON reads what MarshalJSON has written.
func (q *Quantiles) UnmarshalJSON(data []byte) error {
	var j quantilesJSON
	err := json.Unmarshal(data, &j)
	d := func(us float64) time.Duration { return time.Duration(math.Round(us * 1000)) }
	*q = Quantiles{j.Count, d(j.P50), d(j.P90), d(j.P99), d(j.P999), d(j.Max)}
	return err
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
