// Package guarantees generates docs/internals/conformance.md, which lists the capabilities of each
// backend and the conformance cases that it passes.
//
// Only the tests of a backend know its capabilities and the cases that they cannot run. So
// these tests call Check, which compares both with a record in this package's testdata. The
// tables are generated from the records, without servers. After a change of capabilities or
// cases, run the tests of the backends with DISTLOCK_UPDATE=1, and then the tests of this
// package.
package guarantees

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/conformance"
	"example.com/distlock/driver"
)

const updateEnv = "DISTLOCK_UPDATE"

// record describes one backend.
type record struct {
	Capabilities driver.Capabilities `json:"capabilities"`
	Untested     []string            `json:"untested"` // cases that no harness of the backend can run
}

// Check compares a backend's record with its harnesses. The capabilities are those of the
// first harness. A case counts as tested if at least one harness can run it.
func Check(t testing.TB, hs ...conformance.Harness) {
	t.Helper()
	now := record{Capabilities: hs[0].Capabilities(), Untested: []string{}}
	for _, c := range conformance.Cases() {
		able := func(h conformance.Harness) bool { return len(c.Missing(h)) == 0 }
		if c.Applies(now.Capabilities) && !slices.ContainsFunc(hs, able) {
			now.Untested = append(now.Untested, c.Name)
		}
	}
	want, err := json.MarshalIndent(now, "", "\t")
	if err != nil {
		t.Fatal(err)
	}
	file, err := inModule("internal/test/guarantees/testdata", now.Capabilities.Backend+".json")
	if err != nil {
		t.Fatal(err)
	}
	if err := compare(file, append(want, '\n')); err != nil {
		t.Error(err)
	}
}

// compare returns an error if the content of file is not want. With DISTLOCK_UPDATE=1, it
// writes want to file instead.
func compare(file string, want []byte) error {
	have, err := os.ReadFile(file)
	if bytes.Equal(have, want) {
		return nil
	}
	if os.Getenv(updateEnv) != "" {
		return os.WriteFile(file, want, 0o644)
	}
	return errors.Join(err, fmt.Errorf("%s is out of date: run this test with %s=1", file, updateEnv))
}

// inModule returns a path relative to the folder that contains go.mod.
func inModule(elem ...string) (string, error) {
	dir, err := os.Getwd()
	for ; err == nil; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return filepath.Join(append([]string{dir}, elem...)...), nil
		}
		if dir == filepath.Dir(dir) {
			return "", errors.New("no go.mod in the working directory or above")
		}
	}
	return "", err
}

// load reads the records of the given backends.
func load(backends []string) ([]record, error) {
	var rs []record
	for _, b := range backends {
		data, err := os.ReadFile(filepath.Join("testdata", b+".json"))
		if err != nil {
			return nil, err
		}
		var r record
		if err := json.Unmarshal(data, &r); err != nil {
			return nil, fmt.Errorf("%s: %w", b, err)
		}
		rs = append(rs, r)
	}
	return rs, nil
}

// table is a Markdown table with a column for each backend.
type table struct {
	strings.Builder
	rs []record
}

func (t *table) row(first string, cell func(record) string) {
	fmt.Fprintf(t, "| %s |", first)
	for _, r := range t.rs {
		fmt.Fprintf(t, " %s |", cell(r))
	}
	t.WriteByte('\n')
}

func (t *table) head(first string) {
	t.row(first, func(r record) string { return r.Capabilities.Backend })
	t.row("---", func(record) string { return "---" })
}

// These facts are only for the table.
var (
	replicated = map[string]bool{"redlock": true, "zookeeper": true, "etcd": true}
	numbers    = map[string]string{
		"redis": "hybrid clock (10 µs)", "redlock": "hybrid clock of a majority (10 µs)",
		"zookeeper": "czxid", "etcd": "create revision", "postgres": "hybrid clock (10 µs)", "memory": "counter",
	}
)

// capabilities writes the table of capabilities.
func (t *table) capabilities() {
	t.WriteString("\n## capabilities\n\n")
	t.head("capability")
	for _, c := range []struct {
		what string
		cell func(driver.Capabilities) string
	}{
		{"fencing tokens increase from holder to holder", func(c driver.Capabilities) string { return mark(c.Fencing) }},
		{"waiters get the lock in order of arrival", func(c driver.Capabilities) string { return mark(c.FIFO) }},
		{"a minority of the servers may fail", func(c driver.Capabilities) string { return mark(replicated[c.Backend]) }},
		{"the server notifies waiters", func(c driver.Capabilities) string { return mark(c.Push) }},
		{"each lock can have its own TTL", func(c driver.Capabilities) string { return mark(c.LockTTL) }},
		{"the locks of a Client share a session and are lost together", func(c driver.Capabilities) string { return mark(c.SharedSession) }},
		{"Shared and WithLimit", func(c driver.Capabilities) string { return mark(c.Sharing) }},
		{"Inspect and ForceUnlock", func(c driver.Capabilities) string { return mark(c.Inspect) }},
		{"Locks, Marks and Forget", func(c driver.Capabilities) string { return mark(c.List) }},
		{"shortest TTL", func(c driver.Capabilities) string { return span(c.MinTTL) }},
		{"longest TTL", func(c driver.Capabilities) string { return span(c.MaxTTL) }},
		{"TTLs are rounded up to", func(c driver.Capabilities) string { return span(c.TTLQuantum) }},
		{"source of the token's number", func(c driver.Capabilities) string { return numbers[c.Backend] }},
	} {
		t.row(c.what, func(r record) string { return c.cell(r.Capabilities) })
	}
}

const intro = `# Conformance

Every backend passes the cases of package conformance on real servers. This file is
generated from its tests (see internal/test/guarantees).

- ✓ The backend passes the case.
- – The case needs a capability that the backend does not have.
- · The tests cannot run the case on this backend. (The in-memory backend has no other
  processes and no restarts.)
`

const unchecked = `
## Duties that no case checks

Package driver states a few duties that the suite cannot observe from outside. If you write a driver, test them yourself.

| duty | why the suite cannot check it |
| --- | --- |
| An empty, short or unknown reply is an error. | It does not know the protocol, so it cannot spoil a reply. |
| A "no" comes from current data, not from a replica or a former primary. | It cannot cause a failover. It checks only that a failed request is no answer, and that contenders do not all give way. |
| A request that arrives after Release or Remove does not acquire the lock. | It cannot hold back one request while others pass. |
| Errors that retrying cannot fix are a PermanentError, and a refused login is ErrLogin. Check finds an old server or a missing permission. Marked fails if the server would refuse the mark. | It cannot set up such a server. |
| Capabilities, Granted, Locks and Marks send no request, and a HeldError costs no second one. | It cannot count requests. |
| A refusal that rests on Request.Waits has a short Remaining. | It cannot tell that from other refusals. |
| A subscriber is notified after a lost connection. | It cannot break the connection of a bare driver. |
| Close stops all background work and all warnings. A waiter has no goroutine of the driver. | The connections of the Harness outlive the driver, and distlock has goroutines for waiters too. |
| A list skips foreign data, and its pages are small and complete. | It cannot write foreign data, and does not know the size of a page. |
| A driver uses Config.Password and Config.TLS or refuses them, keeps the URL out of errors, and keeps the marks of different prefixes apart. | It has only one URL, and tries other prefixes only with locks. |
`

// tables returns the text of docs/internals/conformance.md.
func tables(rs []record) string {
	t := table{rs: rs}
	t.WriteString(intro)
	t.capabilities()
	area := ""
	for _, c := range conformance.Cases() {
		of, _, _ := strings.Cut(c.Name, "/")
		if of == "capabilities" {
			continue // these cases check the table of capabilities
		}
		if of != area {
			area = of
			fmt.Fprintf(&t, "\n## %s\n\n", area)
			t.head("case")
		}
		t.row("`"+c.Name+"`<br>"+c.Rule, func(r record) string {
			if slices.Contains(r.Untested, c.Name) {
				return "·"
			}
			return mark(c.Applies(r.Capabilities))
		})
	}
	t.WriteString(unchecked)
	return t.String()
}

func mark(yes bool) string {
	if yes {
		return "✓"
	}
	return "–"
}

// span formats a duration without zero units at its end: 1h instead of 1h0m0s.
func span(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d == 0:
		return "–"
	case d > 2*day:
		return fmt.Sprintf("%d days", d/day)
	}
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}
