package held

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// In virtual time, telling the holders takes none of the safety margin.
func TestCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		err := CutOff(t.Context(), &out, []string{"memory"}, 1000)
		if want := "3.012s over the end of its TTL, and 3.012s over a rival"; err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("got %q and %v, want %q", &out, err, want)
		}
	})
}

func TestLateContextFails(t *testing.T) {
	now := time.Now()
	before, after := now.Add(-1), now.Add(1)
	for want, late := range map[string]loss{
		"1 contexts outlived": {told: now, expires: before},
		"1 rivals got in":     {told: now, expires: after, rival: before},
	} {
		err := judge(io.Discard, "memory", []loss{late, {told: now, expires: after, rival: after}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
