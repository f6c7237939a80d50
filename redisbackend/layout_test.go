package redisbackend

import (
	"fmt"
	"strings"
	"testing"

	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/redistest"
)

// Other programs may rely on the examples in docs/wire.md, so they must match the code.
func TestWireDocument(t *testing.T) {
	doc, l := backendtest.ReadWireDoc(t, "Redis"), redisnode.Layout{Prefix: "distlock"}
	doc.Want(t, "Wire version `"+formatVersion+"`")
	redistest.WantDocumentedKeys(t, doc, l, 5)
	for _, row := range doc.Examples(t, 6, 2) {
		redistest.WantDocumentedValue(t, row[0], row[1:])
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
