package zkbackend

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/expect"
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
		backendtest.FillScope(t, "zookeeper://"+single(t)+"?prefix="+root, "", time.Hour) // without credentials
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

// The user's Root is a parent of the scope, but must not be shared as its own parents are.
func TestScopeKeepsRootPrivate(t *testing.T) {
	t.Parallel()
	c, chroot := operator(t, single(t)), testRoot(t)
	backendtest.FillScope(t, "zookeeper://app:password@"+single(t)+chroot, "run", time.Hour)
	if _, _, err := c.Children(chroot); err != nil {
		t.Errorf("listing the chroot: %v", err)
	}
	if _, _, err := c.Children(chroot + defaultRoot); !errors.Is(err, zk.ErrNoAuth) {
		t.Errorf("listing Root: %v, want ErrNoAuth", err)
	}
}

// With the new password, the Client could not read its own nodes.
func TestDigestStaysWhenItsFileChanges(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "password")
	expect.NoError(t, os.WriteFile(file, []byte("old"), 0o600))
	var warned atomic.Bool
	c, err := distlock.Open(t.Context(), "zookeeper://app@"+single(t)+"?prefix="+testRoot(t)+"&password_file="+file,
		distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
			if errors.Is(ev.Err, errPasswordChanged) {
				warned.Store(true)
			}
		}))
	expect.NoError(t, err)
	defer c.Close()
	lock, err := c.Lock(soon(t), "a")
	expect.NoError(t, err)
	expect.NoError(t, os.WriteFile(file, []byte("new"), 0o600))
	if info, err := c.Inspect(soon(t), "a"); err != nil || info.Token != lock.Token() || !warned.Load() { // on a second connection
		t.Errorf("Inspect: %+v, %v; warned: %t", info, err, warned.Load())
	}
	expect.NoError(t, lock.Unlock())
}
