package etcdbackend

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"example.com/distlock/internal/share"
	"example.com/distlock/internal/test/backendtest"
)

// TestWireDocument checks the examples in docs/wire.md against the code.
func TestWireDocument(t *testing.T) {
	doc := backendtest.ReadWireDoc(t, "etcd")
	examples := regexp.MustCompile("(?m)^\\| `([^`]*)` \\| `(distlock/[^`]*/)` \\| ([0-9]+) \\|$").FindAllStringSubmatch(string(doc), -1)
	if len(examples) < 6 {
		t.Fatalf("docs/wire.md has %d examples, want at least 6", len(examples))
	}
	l, err := (*Options)(nil).layout()
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range examples {
		if got := l.dir(v[1]); got != v[2] {
			t.Errorf("lock %q has the prefix %s, but docs/wire.md says %s", v[1], got, v[2])
		}
		if got := fmt.Sprint(bucketOf(v[1])); got != v[3] {
			t.Errorf("lock %q is in bucket %s, but docs/wire.md says %s", v[1], got, v[3])
		}
	}
	const lease = 0x7587890c5d1a7a02
	doc.Want(t,
		"`"+l.version()+"` | none | `"+layoutVersion+"`",
		fmt.Sprintf("a decimal number below %d", buckets),
		"`"+entry(l.dir("job"), lease)+"3"+"`",
		"`"+share.Tag(entry(l.dir("job")+readerPrefix, lease)+"3", share.Unlimited)+"`",
		"`"+l.abort(lease, bucketOf("job"))+"`",
		"`"+l.done("")+"`*name*",
		"`"+entryValue(time.Date(2026, 7, 14, 9, 26, 53, 589_000_000, time.UTC), "host=web-7 pid=4711")+"`",
	)
}
