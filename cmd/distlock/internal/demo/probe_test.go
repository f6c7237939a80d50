package demo

import (
	"path"
	"testing"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// The name of a twin ends with its random owner, which can sort before the number of any node.
func TestTwinIsNotShownAsHolder(t *testing.T) {
	tier.Slow(t)
	conn, err := dialZooKeeper(testbed.ZooKeeper(t, 1).Addrs())
	expect.NoError(t, err)
	defer conn.Close()
	s, dir := &stage{name: "with-twin"}, "/"
	for _, name := range []string{consensusRoot, "locks", s.name} {
		dir = path.Join(dir, name)
		_, _ = conn.Create(dir, nil, zk.FlagPersistent, zk.WorldACL(zk.PermAll)) // it may exist
	}
	for name, metadata := range map[string]string{"lock.-a.0000000004": "A", "twin.-a": ""} {
		_, err := conn.Create(dir+"/"+name, []byte(metadata), zk.FlagEphemeral, zk.WorldACL(zk.PermAll))
		expect.NoError(t, err)
	}
	if r, err := s.readZooKeeper(conn); r.Owner != "A" || err != nil {
		t.Errorf("the page shows the holder %q (%v), want A", r.Owner, err)
	}
}
