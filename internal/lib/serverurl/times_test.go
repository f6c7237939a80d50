package serverurl

import (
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
		"30000":     {500 * time.Minute, []string{"write 30000ms or 30000s"}},
	} {
		u, wantWarnings := parseWithWarnings(t, "etcd://a?ttl="+text)
		if wantWarnings(want.warnings...); u.TTL != want.ttl {
			t.Errorf("%s: %v, want %v", text, u.TTL, want.ttl)
		}
	}
}
