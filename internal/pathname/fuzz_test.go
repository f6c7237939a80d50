package pathname_test

import (
	"strings"
	"testing"
	"unicode/utf8"

	"example.com/distlock/internal/pathname"
)

func FuzzEscape(f *testing.F) {
	for _, s := range []string{"", "a", "a/b", "..", "%2F", "\xff\x00", "名前"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, name string) {
		e := pathname.Escape(name)
		if strings.Trim(e, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-%") != "" {
			t.Fatalf("Escape(%q) = %q: contains a byte that needs escaping", name, e)
		}
		if back, err := pathname.Unescape(e); err != nil || back != name {
			t.Fatalf("Unescape(Escape(%q)) = %q, %v", name, back, err)
		}
	})
}

// Unescape accepts only elements that Escape returns, so no two elements give the same
// name.
func FuzzUnescape(f *testing.F) {
	for _, s := range []string{"a", "%2F", "%2f", "%41", "%", "a%2"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, element string) {
		if name, err := pathname.Unescape(element); err == nil && pathname.Escape(name) != element {
			t.Fatalf("%q and %q both decode to %q", element, pathname.Escape(name), name)
		}
	})
}

// Name finds the name of every lock, and no name that Lock would refuse.
func FuzzName(f *testing.F) {
	for _, s := range []string{"", "orders%2F42", "Grüße 1", "%FF", "\xed\xa0\x80", "a.b", strings.Repeat("ü", 256), strings.Repeat("n", 513)} {
		f.Add(s)
	}
	valid := func(name string) bool { return 1 <= len(name) && len(name) <= 512 && utf8.ValidString(name) }
	f.Fuzz(func(t *testing.T, text string) {
		if name, ok := pathname.Name(pathname.Escape(text)); ok != valid(text) || ok && name != text {
			t.Errorf("Name(Escape(%q)) = %q, %t", text, name, ok)
		}
		if name, ok := pathname.Name(text); ok && (!valid(name) || pathname.Escape(name) != text) {
			t.Errorf("Name(%q) = %q", text, name)
		}
	})
}
