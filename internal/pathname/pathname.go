// Package pathname encodes lock names as path elements, for servers whose keys are paths.
package pathname

import (
	"fmt"
	"net/url"
	"unicode/utf8"
)

const digits = "0123456789ABCDEF"

// Escape returns name as one path element. Letters, digits, "_" and "-" do not change.
// Every other byte becomes "%" and two upper-case hexadecimal digits. That includes the
// dot, since "." and ".." have a meaning in paths. Different names give different
// elements.
func Escape(name string) string {
	n := 0
	for i := range len(name) {
		if !plain(name[i]) {
			n++
		}
	}
	if n == 0 {
		return name
	}
	b := make([]byte, 0, len(name)+2*n)
	for i := range len(name) {
		if c := name[i]; plain(c) {
			b = append(b, c)
		} else {
			b = append(b, '%', digits[c>>4], digits[c&15])
		}
	}
	return string(b)
}

// Unescape returns the name that Escape encodes as element. It returns an error if Escape
// never returns this element: a byte is wrongly escaped or not escaped, or an escape has
// lower-case digits.
func Unescape(element string) (string, error) {
	name, err := url.PathUnescape(element)
	if err != nil || Escape(name) != element {
		return "", fmt.Errorf("pathname: %q is not an escaped name", element)
	}
	return name, nil
}

// Name is like Unescape, but ok is also false if no lock can have the name.
func Name(element string) (name string, ok bool) {
	const maxName = 512
	name, err := Unescape(element)
	return name, err == nil && name != "" && len(name) <= maxName && utf8.ValidString(name)
}

func plain(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '_' || c == '-'
}
