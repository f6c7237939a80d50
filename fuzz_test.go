package distlock_test

import (
	"errors"
	"strings"
	"testing"

	"example.com/distlock"
)

func FuzzToken(f *testing.F) {
	for _, seed := range []string{"32", "5699950617248384", "18446744073709551615", "18446744073709551616", "", "-1", "+1", "0x20", "1_0", " 1", strings.Repeat("9", 5000)} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		const before = distlock.Token(7)
		token := before
		if err := token.UnmarshalText(text); err != nil {
			if token != before || !errors.Is(err, distlock.ErrInvalid) || len(err.Error()) > 1000 {
				t.Errorf("token %v, and an error of %d bytes: %.200v", token, len(err.Error()), err)
			}
			return
		}
		back, _ := token.MarshalText()
		if len(text) == 0 || strings.TrimLeft(string(back), "0") != strings.TrimLeft(string(text), "0") {
			t.Errorf("%q was read as %s", text, back)
		}
	})
}
