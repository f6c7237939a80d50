package zkbackend

import (
	"testing"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/harness/testbed"
)

func TestLockLeavesNodeOfItsNameAlone(t *testing.T) {
	t.Parallel()
	addr, root, name := single(t), testRoot(t), testbed.Name(t)
	s, c := newSession(t, root, addr), admin(t, addr)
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
