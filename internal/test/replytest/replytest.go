// Package replytest helps to fuzz the code that reads the replies of Redis.
package replytest

import (
	"encoding/json"
	"strings"
	"testing"
)

// Long is a text that no error may quote in full.
var Long = strings.Repeat("x", 5000)

// Parse returns the reply that a JSON text stands for, with the types of go-redis. It skips the
// test if text is no JSON.
func Parse(t *testing.T, text string) any {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	var reply any
	if d.Decode(&reply) != nil {
		t.Skip()
	}
	return withNumbers(reply)
}

func withNumbers(reply any) any {
	switch r := reply.(type) {
	case json.Number:
		if n, err := r.Int64(); err == nil {
			return n
		}
		f, _ := r.Float64()
		return f
	case []any:
		for i := range r {
			r[i] = withNumbers(r[i])
		}
	}
	return reply
}

// WantShort fails the test if err quotes more of a reply than the longest key or metadata.
func WantShort(t *testing.T, err error) {
	t.Helper()
	if err == nil {
		return
	}
	const escaped = len(`\U0010ffff`) // the most that one character takes
	if text := err.Error(); len(text) > 1024*escaped+300 || strings.Contains(text, Long[:1025]) {
		t.Errorf("the error has %d bytes: %.200s", len(text), text)
	}
}
