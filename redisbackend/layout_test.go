package redisbackend

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/lib/redisnode"
)

// Other programs may rely on the examples in docs/wire.md, so they must match the code.
func TestWireDocument(t *testing.T) {
	doc, err := os.ReadFile("../docs/wire.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(doc), "\n## Redis\n")
	section, _, _ = strings.Cut(section, "\n## ")
	if !strings.Contains(section, "Wire version `"+formatVersion+"`") {
		t.Errorf("the section does not contain wire version %q", formatVersion)
	}
	l := redisnode.Layout{Prefix: "distlock"}
	keys, values := 0, 0
	for line := range strings.Lines(section) {
		f := strings.Split(strings.Trim(strings.TrimSpace(line), "|"), "|")
		for i := range f {
			f[i] = strings.TrimPrefix(strings.TrimSuffix(strings.TrimSpace(f[i]), "`"), "`")
		}
		number := func(i int) int64 { n, _ := strconv.ParseInt(f[i], 10, 64); return n }
		switch {
		case len(f) == 3 && number(1) > 0:
			keys++
			if b := redisnode.Bucket(f[0]); int64(b) != number(1) {
				t.Errorf("bucket of %q is %d, docs/wire.md has %s", f[0], b, f[1])
			}
			if key := l.Lock(f[0]); key != f[2] {
				t.Errorf("key of %q is %q, docs/wire.md has %q", f[0], key, f[2])
			}
		case len(f) == 6 && number(1) > 0:
			values++
			v := redisnode.Value{
				Owner:    f[0],
				Number:   uint64(number(1)),
				Since:    time.UnixMilli(number(2)),
				TTL:      time.Duration(number(3)) * time.Millisecond,
				Metadata: strings.TrimPrefix(f[4], "(none)"),
			}
			if s := v.String(); s != f[5] {
				t.Errorf("value is %q, docs/wire.md has %q", s, f[5])
			}
			if got, err := redisnode.ParseValue(f[5]); err != nil || got != v {
				t.Errorf("ParseValue(%q) = %+v, %v", f[5], got, err)
			}
		}
	}
	if keys != 5 || values != 2 {
		t.Errorf("found %d keys and %d values in the tables, want 5 and 2", keys, values)
	}
	for got, want := range map[string]string{
		l.Version():         "distlock:version",
		l.Clock("job"):      "distlock:{988}:clock",
		l.Dead("job", "o"):  "distlock:{988}:dead:o",
		l.Done("job"):       "distlock:{988}:done:job",
		l.Queue("job"):      "distlock:{988}:queue:job",
		l.Places("job"):     "distlock:{988}:places:job",
		l.Sharers("job"):    "distlock:{988}:sharers:job",
		l.Expiries("job"):   "distlock:{988}:expiries:job",
		l.Inbox("job", "c"): "distlock:{988}:inbox:c",
	} {
		if got != want {
			t.Errorf("key is %q, want %q", got, want)
		}
	}
}

// The hash tag of all keys and channels of a lock is its bucket, even if its name contains
// braces.
func TestOneSlotPerLock(t *testing.T) {
	l := redisnode.Layout{Prefix: "p"}
	for _, name := range []string{"plain", "{tag}", "a{}b", "a{b", "a}b", "}{", "{x}{y}"} {
		tag := fmt.Sprintf("{%d}", redisnode.Bucket(name))
		for _, key := range []string{l.Lock(name), l.Clock(name), l.Dead(name, "o"), l.Done(name), l.Queue(name), l.Places(name), l.Inbox(name, "c")} {
			open, end := strings.Index(key, "{"), strings.Index(key, "}")
			if end < open || key[open:end+1] != tag {
				t.Errorf("name %q: hash tag of key %q is not %s", name, key, tag)
			}
		}
	}
}
