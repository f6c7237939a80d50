package main

import (
	"strings"
	"testing"
	"time"

	"example.com/distlock"
)

// Other programs can store any time on a server. One such record must not spoil a list.
func TestJSONLeavesOutImpossibleTimes(t *testing.T) {
	for at, shown := range map[time.Time]bool{
		time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC):                true,
		time.Date(9999, 12, 31, 23, 0, 0, 0, time.FixedZone("", -3600)): false,
		time.Date(0, 1, 1, 0, 0, 0, 0, time.FixedZone("", 3600)):        false,
		time.UnixMilli(1<<63 - 1):                                       false,
	} {
		lock, err := encodeJSON(lockToJSON("job", distlock.Info{Held: true, Requested: at}))
		if err != nil || strings.Contains(string(lock), `"since"`) != shown {
			t.Errorf("lock since %v: %s, %v", at, lock, err)
		}
		mark, err := encodeJSON(markToJSON(distlock.Mark{Name: "job", Expires: at}))
		if err != nil || strings.Contains(string(mark), `"expires"`) != shown {
			t.Errorf("mark until %v: %s, %v", at, mark, err)
		}
	}
}

func TestShortenHidesPasswords(t *testing.T) {
	for _, text := range []string{
		"host=::1 password=hunter@hunter",
		"postgres://db/shop?password=hunter@hunter",
		"postgres://app:hunter@db/shop?password=hunter@hunter",
		"postgres://app:hunterpassword=hunter@db",
	} {
		if got := shorten(text); strings.Contains(got, "hunter") {
			t.Errorf("%s: got %s", text, got)
		}
	}
}
