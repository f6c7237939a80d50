package admin

import (
	"fmt"
	"testing"
)

type server string

func (s server) String() string { return string(s) }

func TestMerge(t *testing.T) {
	t.Parallel()
	merged := Merge([]server{"a", "b", "c"}, func(s server) []Finding {
		if s == "b" {
			return []Finding{Warning.Finding("version", "old"), OK.Finding("disk", "fine")}
		}
		return []Finding{OK.Finding("version", "new"), OK.Finding("disk", "fine")}
	})
	const want = "[{version ok [a c] new } {version warning [b] old } {disk ok [] fine }]"
	if got := fmt.Sprint(merged); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
