package serverurl

import (
	"strings"
	"testing"
	"time"
)

// Users' URLs may have these forms, so they must keep their meaning.
func TestLenientTimes(t *testing.T) {
	for text, want := range map[string]struct {
		ttl      time.Duration
		warnings []string
	}{
		".5":        {time.Second / 2, nil},
		"%2B1H+30m": {90 * time.Minute, []string{"read as 1h30m0s"}},
		"500+MS":    {time.Second / 2, nil},
		"1M":        {time.Minute, []string{"read as 1m0s"}},
		"1+30":      {130 * time.Second, []string{"read as 2m10s"}},
		"3600":      {time.Hour, nil},
		"30000s":    {500 * time.Minute, nil},
	} {
		u, wantWarnings := parseWithWarnings(t, "etcd://a?ttl="+text)
		if wantWarnings(want.warnings...); u.TTL != want.ttl {
			t.Errorf("%s: %v, want %v", text, u.TTL, want.ttl)
		}
	}
}

func TestMillisecondsAreRefused(t *testing.T) {
	for text, says := range map[string]string{
		"etcd://a?ttl=30000":            "ttl looks like milliseconds, but a number alone means seconds (8h20m0s); write 30000ms or 30000s",
		"etcd://a?TTL=30+000":           "write 30000ms or 30000s",
		"etcd://a?ttl=30000.0":          "write 30000.0ms or 30000.0s",
		"a:6380,ssl=True,ttl=60000":     "write 60000ms or 60000s",
		"redlock://a?node_timeout=50":   "node_timeout looks like milliseconds",
		"redlock://a?ttl=5&ttl=1000000": "write 1000000ms or 1000000s",
	} {
		if _, err := Parse(text); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v, want %q", text, err, says)
		}
	}
}
