package jobrecord

import (
	"math"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func TestAnyRecordFits(t *testing.T) {
	at := time.Date(2026, 12, 17, 3, 0, 0, 999999999, time.UTC)
	for _, piece := range []string{"a", "ä", "\x00", "\xff", "<"} {
		text := strings.Repeat(piece, 100_000)
		r := Record{
			math.MaxInt64, at, Plan{at, at, at}, Attempt{at, math.MaxInt, at, text, true, at, math.MaxInt},
			Result{at, at, text, ""}, Result{at, at, text, text}, at, Series{at, at, math.MaxInt}, math.MaxInt,
		}
		stored, err := r.Encode()
		if got := Latest(stored); err != nil || len(stored) > maxBytes || !utf8.ValidString(stored) || !got.Attempt.Is(r.Attempt) {
			t.Errorf("with %q: %d bytes, %v: %s", piece, len(stored), err, stored)
		}
	}
}

// Later releases must read this text.
func TestFormat(t *testing.T) {
	stored := strings.ReplaceAll(`{"version":7,"created":T,"plan":{"start":T,"end":T,"at":T},`+
		`"attempt":{"period":T,"number":3,"began":T,"by":"a","running":true,"retry":T,"takeovers":2},`+
		`"success":{"period":T,"at":T,"by":"b"},"failure":{"period":T,"at":T,"by":"c","error":"bad row"},"dropped":T,`+
		`"skipped":{"first":T,"last":T,"count":5},"crashes":1}`,
		"T", `"2026-12-17T03:00:00Z"`)
	if got, err := Latest("host=a pid=1", `{"version":6}`, stored, `{"version":5}`).Encode(); got != stored || err != nil {
		t.Errorf("got %s, %v\nwant %s", got, err, stored)
	}
}
