package zkbackend

import (
	"math"
	"regexp"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
)

func TestParseNode(t *testing.T) {
	for _, c := range []struct {
		node  string
		owner string
		seq   int32
	}{
		{"lock.zzz.0000000003", "zzz", 3},
		{"lock.a-b-7-.0000000000", "a-b-7-", 0},
		{"lock.a.2147483647", "a", math.MaxInt32},
		{"lock.a.-2147483648", "a", math.MinInt32},
		{"lock.a.-2147483647", "a", -2147483647},
		{"lock.a.-000000007", "a", -7},
		{"lock.a%2Eb.0000000001", "a.b", 1},
	} {
		e, ok := parseNode(c.node)
		if !ok || e.owner != c.owner || e.seq != c.seq || e.name != c.node {
			t.Errorf("%s: %+v %v", c.node, e, ok)
		}
	}
	for _, foreign := range []string{
		"", "config", "a-b-c", "123", "lock", "lock.", "lock.a", "lock.a.", "lock..0000000001", "lock.a.1",
		"lock.a.b.0000000001", "lock.a.00000000001", "lock.a.2147483648", "lock.a.+000000001", "lock.a.0x00000001",
		"lock.%zz.0000000001", "_c_0123456789abcdef0123456789abcdef-lock-0000000001", "lock-0000000001",
	} {
		if e, ok := parseNode(foreign); ok {
			t.Errorf("%q was parsed as %+v", foreign, e)
		}
	}
}

// The examples in docs/wire.md must match the code.
func TestWireDocument(t *testing.T) {
	doc := backendtest.ReadWireDoc(t, "ZooKeeper")
	examples := regexp.MustCompile("(?m)^\\| `([^`]*)` \\| `([^`]*)` \\|$").FindAllStringSubmatch(string(doc), -1)
	if len(examples) < 4 {
		t.Fatalf("docs/wire.md has only %d examples", len(examples))
	}
	l := layout{"/distlock"}
	for _, e := range examples {
		if got := l.lock(e[1]); got != e[2] {
			t.Errorf("lock %q: %s, but docs/wire.md says %s", e[1], got, e[2])
		}
	}
	doc.Want(t,
		"`"+l.version()+"`", "`"+l.locks()+"`", "`"+l.sessions()+"`",
		"`"+l.heartbeat(0x100000d5a1b0002)+"`", "`"+l.heartbeat(-2)+"`",
		"`"+l.marks("job")+"/"+markName("job", time.UnixMilli(1781234567890))+"`",
		"`"+nodePrefix("0Ab_-xyz")+"0000000007`", "holds `"+layoutVersion+"`",
	)
}

func TestLockLeavesNodeOfItsNameAlone(t *testing.T) {
	t.Parallel()
	addr, root, name := single(t), testRoot(t), testbed.Name(t)
	s, c := newSession(t, root, addr), operator(t, addr)
	mustRelease(t, mustAcquire(t, s, "creates the root"))
	paths := []string{"/" + name, root + "/" + name}
	for _, path := range paths {
		if _, err := c.Create(path, []byte("data"), zk.FlagEphemeral, zk.WorldACL(zk.PermAll)); err != nil {
			t.Fatal(err)
		}
	}
	mustRelease(t, mustAcquire(t, s, name))
	for _, path := range paths {
		if data, stat, err := c.Get(path); err != nil || string(data) != "data" || stat.Version != 0 {
			t.Errorf("%s has %q and %+v (%v)", path, data, stat, err)
		}
	}
}
