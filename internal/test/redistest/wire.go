package redistest

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/backendtest"
)

// WantDocumentedKeys checks the n examples of a name, its bucket and its lock key.
func WantDocumentedKeys(t *testing.T, doc backendtest.WireSection, l redisnode.Layout, n int) {
	t.Helper()
	for _, row := range doc.Examples(t, 3, n) {
		if bucket, key := redisnode.Bucket(row[0]), l.Lock(row[0]); strconv.Itoa(bucket) != row[1] || key != row[2] {
			t.Errorf("the bucket is %d and the key %q, but docs/wire.md has %q", bucket, key, row)
		}
	}
}

// WantDocumentedValue checks the example of a lock's value. cells are its number, since, TTL, metadata and text.
func WantDocumentedValue(t *testing.T, owner string, cells []string) {
	t.Helper()
	v := redisnode.Value{
		Owner:    owner,
		Number:   uint64(backendtest.CellNumber(cells[0])),
		Since:    time.UnixMilli(backendtest.CellNumber(cells[1])),
		TTL:      time.Duration(backendtest.CellNumber(cells[2])) * time.Millisecond,
		Metadata: strings.TrimPrefix(cells[3], "(none)"),
	}
	if parsed, err := redisnode.ParseValue(cells[4]); err != nil || parsed != v || v.String() != cells[4] {
		t.Errorf("the value is %q, but docs/wire.md has %q, which reads as %+v, %v", v, cells[4], parsed, err)
	}
}
