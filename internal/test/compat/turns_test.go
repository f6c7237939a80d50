//go:build compat

package compat

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

// checkTurns lets all processes compete for a lock, of which at most limit sharers may hold it together.
// Each holder appends its token to a file at the start and at the end of its turn.
func checkTurns(t *testing.T, writers, sharers []*process, limit int) {
	name, file, all := testbed.Name(t), filepath.Join(t.TempDir(), "turns"), slices.Concat(writers, sharers)
	turns := max(10, 40/len(all))
	for range turns {
		for _, p := range all {
			p.send("turn %q %q", name, file)
		}
	}
	var exclusive []distlock.Token
	for range turns {
		for _, p := range writers {
			exclusive = append(exclusive, token(t, p.read()))
		}
		for _, p := range sharers {
			p.read()
		}
	}
	text, err := os.ReadFile(file)
	must(t, err)
	lines := strings.Fields(string(text))
	if want := 2 * turns * len(all); len(lines) != want {
		t.Fatalf("the file has %d lines, want %d", len(lines), want)
	}
	inside := map[distlock.Token]bool{}
	var largest, lastWriter distlock.Token
	for _, line := range lines {
		tok := token(t, line)
		switch writes := slices.Contains(exclusive, tok); {
		case inside[tok]:
			delete(inside, tok)
			continue
		case inside[lastWriter], writes && len(inside) > 0:
			t.Fatalf("two holders at once: %v joins %v; the writers had %v", tok, inside, exclusive)
		case writes:
			lastWriter = after(t, line, largest)
		case len(inside) >= limit:
			t.Fatalf("more than %d holders at once: %v joins %v", limit, tok, inside)
		default:
			after(t, line, lastWriter)
		}
		inside[tok], largest = true, max(largest, tok)
	}
}
