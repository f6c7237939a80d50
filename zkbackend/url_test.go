package zkbackend

import (
	"errors"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/serverurl"
	"example.com/distlock/internal/test/admintest"
)

// The server removes the empty directory of the sessions, so a visitor may have to create it.
func TestVisitorKeepsRootOpen(t *testing.T) {
	t.Parallel()
	c, root := operator(t, single(t)), testRoot(t)
	for _, node := range [][2]string{{root, ""}, {layout{root}.version(), layoutVersion}} {
		if _, err := c.Create(node[0], []byte(node[1]), zk.FlagPersistent, zk.WorldACL(zk.PermAll)); err != nil {
			t.Fatal(err)
		}
	}
	u, err := serverurl.Parse("zookeeper://operator:password@" + single(t) + "?prefix=" + root)
	if err != nil {
		t.Fatal(err)
	}
	u.Visitor = true
	if err := u.Open(t.Context(), func(d driver.Driver) error {
		defer d.Close(t.Context())
		if _, err := d.(driver.Inspector).Inspect(t.Context(), "job"); err != nil {
			t.Error(err)
		}
		admintest.Fill(t, "zookeeper://"+single(t)+"?prefix="+root, "", time.Hour) // without credentials
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

// The user's Root is a parent of the scope, but must not be shared as its own parents are.
func TestScopeKeepsRootPrivate(t *testing.T) {
	t.Parallel()
	c, chroot := operator(t, single(t)), testRoot(t)
	admintest.Fill(t, "zookeeper://app:password@"+single(t)+chroot, "run", time.Hour)
	if _, _, err := c.Children(chroot); err != nil {
		t.Errorf("listing the chroot: %v", err)
	}
	if _, _, err := c.Children(chroot + defaultRoot); !errors.Is(err, zk.ErrNoAuth) {
		t.Errorf("listing Root: %v, want ErrNoAuth", err)
	}
}
