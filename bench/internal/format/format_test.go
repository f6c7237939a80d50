package format

import (
	"testing"
	"time"
)

func TestFormats(t *testing.T) {
	for d, want := range map[time.Duration]string{
		1500 * time.Nanosecond:   "1.5 µs",
		34 * time.Microsecond:    "34 µs",
		1234 * time.Microsecond:  "1.23 ms",
		45600 * time.Microsecond: "45.6 ms",
		345 * time.Millisecond:   "345 ms",
		2345 * time.Millisecond:  "2.35 s",
	} {
		if got := Duration(d); got != want {
			t.Errorf("%d ns: %q, want %q", d, got, want)
		}
	}
	for v, want := range map[float64]string{0.5: "0.5", 57.83: "57.8", 304.4: "304", 1234: "1,230", 99960: "100,000", 1234567: "1,230,000"} {
		if got := Count(v); got != want {
			t.Errorf("%v: %q, want %q", v, got, want)
		}
	}
}
