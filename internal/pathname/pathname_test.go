package pathname_test

import (
	"testing"

	"example.com/distlock/internal/pathname"
)

func TestEscape(t *testing.T) {
	for name, want := range map[string]string{
		"orders":    "orders",
		"Az09_-":    "Az09_-",
		"a/b":       "a%2Fb",
		".":         "%2E",
		"..":        "%2E%2E",
		"%":         "%25",
		"%2F":       "%252F",
		"\x00\x7f":  "%00%7F",
		"schlüssel": "schl%C3%BCssel",
		"{a} b":     "%7Ba%7D%20b",
	} {
		if got := pathname.Escape(name); got != want {
			t.Errorf("Escape(%q) = %q, want %q", name, got, want)
		}
		if got, err := pathname.Unescape(want); err != nil || got != name {
			t.Errorf("Unescape(%q) = %q, %v, want %q", want, got, err, name)
		}
	}
}

func TestUnescapeRejects(t *testing.T) {
	for _, element := range []string{"a/b", ".", "%", "%2", "a%2", "%2f", "%41", "%GG", "ü", "%%25"} {
		if got, err := pathname.Unescape(element); err == nil {
			t.Errorf("Unescape(%q) = %q, want an error", element, got)
		}
	}
}
