package redlockbackend

import (
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
)

// TestWireVectors compares the code with the test vectors in docs/wire.md, on which other
// programs may rely.
func TestWireVectors(t *testing.T) {
	doc, l := backendtest.ReadWireDoc(t, "Redlock"), redisnode.Layout{Prefix: defaultPrefix}
	doc.Want(t, "Wire version `"+formatVersion+"`")
	redistest.WantDocumentedKeys(t, doc, l, 3)
	for _, row := range doc.Examples(t, 8, 2) {
		owner, try := row[0], uint64(backendtest.CellNumber(row[1]))
		redistest.WantDocumentedValue(t, storedOwner(owner, try), row[2:])
		if m := releaseMessage(owner, try, "job"); m != row[7] {
			t.Errorf("message is %q, docs say %q", m, row[7])
		}
	}
	for got, want := range map[string]string{
		l.Version():         "distlock-redlock:version",
		l.Clock("job"):      "distlock-redlock:{988}:clock",
		l.Dead("job", "o"):  "distlock-redlock:{988}:dead:o",
		l.Done("job"):       "distlock-redlock:{988}:done:job",
		l.Queue("job"):      "distlock-redlock:{988}:queue:job",
		l.Inbox("job", "c"): "distlock-redlock:{988}:inbox:c",
		l.Hints("job"):      "distlock-redlock:{988}:hints",
	} {
		if got != want {
			t.Errorf("key is %q, want %q", got, want)
		}
	}
}

// TestWrittenValues checks the keys and messages that the scripts write.
func TestWrittenValues(t *testing.T) {
	r := openNodes(t, 1)
	name, second := testbed.Name(t), uint64(100_000)
	now := uint64(time.Now().UnixMicro() / 10)
	req := request(name)
	req.Metadata = "host 7, with  spaces "
	l := r.lock(req)
	want := redisnode.Value{Owner: req.Owner + ".1", TTL: ttl, Metadata: req.Metadata}
	check := func(when string, number uint64) {
		t.Helper()
		got := r.value(0, name)
		if d := time.Since(got.Since); d < -time.Minute || d > time.Minute {
			t.Errorf("%s: since is %v", when, got.Since)
		}
		want.Number, want.Since = number, got.Since
		if got != want {
			t.Errorf("%s: %+v, want %+v", when, got, want)
		}
	}
	v, err := l.acquireOn(r.nodes[0], 1, now-3600*second)
	if err != nil {
		t.Fatal(err)
	}
	check("granted", 0)
	if _, err := l.acceptOn(r.nodes[0], 1, v.counter+1); err != nil {
		t.Fatal(err)
	}
	check("accepted in the second round", v.counter+1)
	if n, err := r.raw[0].Get(t.Context(), r.layout.Clock(name)).Uint64(); err != nil || n != v.counter+1 {
		t.Errorf("clock is %d, %v; want %d", n, err, v.counter+1)
	}

	sub := r.raw[0].Subscribe(t.Context(), r.layout.Hints(name))
	t.Cleanup(func() { _ = sub.Close() })
	if _, err := sub.Receive(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := l.releaseOn(r.nodes[0], 1); err != nil {
		t.Fatal(err)
	}
	msg, err := sub.ReceiveMessage(t.Context())
	if err != nil || msg.Payload != releaseMessage(req.Owner, 1, name) {
		t.Errorf("message %v, %v", msg, err)
	}

	want.Owner = req.Owner + ".2"
	number := now + 3600*second // a node accepts its counter + 1 at any time
	expect.NoError(t, r.raw[0].Set(t.Context(), r.layout.Clock(name), number-1, 0).Err())
	if _, err := l.acquireOn(r.nodes[0], 2, number); err != nil {
		t.Fatal(err)
	}
	check("accepted in the first round", number)
}

// releaseMessage returns the message that release.lua publishes.
func releaseMessage(owner string, try uint64, name string) string {
	return storedOwner(owner, try) + " " + name
}
