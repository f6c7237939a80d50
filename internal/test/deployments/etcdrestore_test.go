//go:build deployments

package deployments

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/harness/exclusion"
)

// snapshot saves the cluster's data, and returns the path of the file.
func (d etcdDeployment) snapshot(t testing.TB) string {
	stream, err := d.root.Snapshot(t.Context())
	must(t, err)
	defer stream.Close()
	data, err := io.ReadAll(stream)
	must(t, err)
	path := filepath.Join(t.TempDir(), "snapshot.db")
	must(t, os.WriteFile(path, data, 0o600))
	return path
}

// restore uses the flags that the documentation of etcdbackend asks for.
func (d etcdDeployment) restore(t testing.TB, snapshot string) {
	d.cluster.RestoreEtcd(t, etcdutl.path(t), snapshot, "--bump-revision=1000000000", "--mark-compacted")
}

// backUpAndRestore leaves a cluster whose data comes from a snapshot in which a lock was held.
func (d etcdDeployment) backUpAndRestore(t testing.TB) {
	c := d.open(t)
	_, err := c.Lock(t.Context(), "in-snapshot", distlock.WithWait(patience))
	must(t, err)
	snapshot := d.snapshot(t)
	must(t, c.Close())
	d.restore(t, snapshot)
}

// A restore brings back a lock that has been released and granted again since the snapshot.
func TestEtcdRestore(t *testing.T) {
	t.Parallel()
	d := etcdSetup{program: newestEtcd}.start(t)
	first, second := d.open(t), d.open(t)
	var tokens exclusion.Tokens
	take := func(c *distlock.Client) *distlock.Lock {
		lock, err := c.Lock(t.Context(), "job", distlock.WithWait(patience))
		must(t, err)
		if err := tokens.Next(lock.Token()); err != nil {
			t.Error(err)
		}
		return lock
	}
	// This lock keeps the lease alive, so the one that comes back does not simply expire.
	kept, err := first.Lock(t.Context(), "kept", distlock.WithWait(patience))
	must(t, err)
	saved := take(first)
	snapshot := d.snapshot(t)
	must(t, saved.Unlock())
	must(t, take(second).Unlock())

	d.restore(t, snapshot)
	must(t, take(second).Unlock())
	must(t, take(first).Unlock())
	checkStillHeld(t, second, kept)
}
