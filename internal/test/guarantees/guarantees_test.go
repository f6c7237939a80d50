package guarantees

import (
	"slices"
	"testing"
	"time"

	"example.com/distlock/conformance"
)

var backends = []string{"redis", "redlock", "zookeeper", "etcd", "postgres", "memory"}

// TestTables checks docs/internals/conformance.md. With DISTLOCK_UPDATE=1, it writes the file.
func TestTables(t *testing.T) {
	rs, err := load(backends)
	if err != nil {
		t.Fatal(err)
	}
	file, err := inModule("docs", "internals", "conformance.md")
	if err != nil {
		t.Fatal(err)
	}
	if err := compare(file, []byte(tables(rs))); err != nil {
		t.Error(err)
	}
}

// TestRecords checks that the records name existing backends and cases.
func TestRecords(t *testing.T) {
	rs, err := load(backends)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, c := range conformance.Cases() {
		names = append(names, c.Name)
	}
	for i, r := range rs {
		if r.Capabilities.Backend != backends[i] {
			t.Errorf("the record of %s is about %q", backends[i], r.Capabilities.Backend)
		}
		for _, name := range r.Untested {
			if !slices.Contains(names, name) {
				t.Errorf("%s: the suite has no case %s", backends[i], name)
			}
		}
	}
}

func TestSpan(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0: "–", time.Millisecond: "1ms", 2 * time.Second: "2s", time.Minute: "1m", 24 * time.Hour: "24h",
		49 * time.Hour: "2 days", 87600 * time.Hour: "3650 days",
		90 * time.Minute: "1h30m", time.Hour + time.Second: "1h0m1s", 100 * time.Second: "1m40s", 10 * time.Second: "10s",
	} {
		if got := span(d); got != want {
			t.Errorf("span(%d) = %q, want %q", d, got, want)
		}
	}
}
