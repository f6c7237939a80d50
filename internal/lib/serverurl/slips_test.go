package serverurl_test

import (
	"testing"

	"example.com/distlock/internal/lib/serverurl"
)

func TestWithoutPasswords(t *testing.T) {
	for text, want := range map[string]string{
		`host=a password = 'b \' c' port=1`: `host=a password = ... port=1`,
		`password=b\ c"d port=1`:            `password=... port=1`,
		`pg://a:1/?password=b@c d`:          `pg://...password=... d`,
		`password='b c`:                     `password=...`,
		`lock "a?password=b": held`:         `lock "a?password=...": held`,
	} {
		if got := serverurl.WithoutPasswords(text); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
