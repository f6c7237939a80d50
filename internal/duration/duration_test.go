package duration

import (
	"testing"
	"time"
)

func TestDuration(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"0": 0, "30": 30 * time.Second, "1.5": 1500 * time.Millisecond, " 30s\r\n": 30 * time.Second, "+5s": 5 * time.Second,
		"250ms": 250 * time.Millisecond, "7µs": 7 * time.Microsecond, "1h30m": 90 * time.Minute, "1h 30min": 90 * time.Minute,
		"1d": day, "1.5D": 36 * time.Hour, "2 days": 2 * day, "1w1d": 8 * day, "48H": 2 * day,
	} {
		d := value{p: new(time.Duration), limit: Lease}
		if err := d.Set(text); err != nil || *d.p != want {
			t.Errorf("%q: %v, %v, want %v", text, &d, err, want)
		}
	}
	for _, text := range []string{"", "d", "-1s", "-5", "-1d", "1M", "1 month", "1 30", "1h30", "1,5s", "1..5d", "1e3", "200000d", "100000d 100000d"} {
		d := value{p: new(time.Duration), limit: Lease}
		if d.Set(text) == nil {
			t.Errorf("%q counts as %v", text, &d)
		}
	}
}

func TestCheck(t *testing.T) {
	for text, unlikely := range map[string]bool{
		"1000": true, "1500": true, "  30000  ": true, "3600000": true, "30000.0": true,
		"999": false, "1200": false, "86400": false, "30000s": false, "-5000": false, "soon": false,
	} {
		if err := Lease.Check(text); (err != nil) != unlikely {
			t.Errorf("%q: %v", text, err)
		}
	}
}
