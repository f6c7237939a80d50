package claim

import (
	"math"
	"strings"
	"testing"

	"example.com/distlock"
)

// Redis and etcd compare claims as text. So each text that Parse accepts must sort as its claim does.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"0000000001-0000000000000000032", "4294967295-9223372036854775807", "4294967296-0000000000000000032",
		"0000000001-10000000000000000000", "1-32", "+000000001-0000000000000000032", "0000000001-0000000000000000032\n", "", strings.Repeat("0", 5000),
	} {
		f.Add(seed, uint32(1), uint64(math.MaxInt64))
	}
	f.Fuzz(func(t *testing.T, text string, generation uint32, token uint64) {
		ours := Claim{generation, distlock.Token(token & math.MaxInt64)}
		if back, err := Parse(ours.String()); back != ours || err != nil {
			t.Errorf("%v was read as %v, %v", ours, back, err)
		}
		c, err := Parse(text)
		switch {
		case err != nil && (c != Claim{} || len(err.Error()) > 500):
			t.Errorf("%v, and an error of %d bytes", c, len(err.Error()))
		case err == nil && (c.String() != text || c.After(ours) != (text > ours.String())):
			t.Errorf("%q was read as %#v, which does not sort as the text against %v", text, c, ours)
		}
	})
}
