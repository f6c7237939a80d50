package etcdbackend

import (
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
)

// fill writes to the server until it refuses all further writes.
func fill(t *testing.T, cli *clientv3.Client) {
	t.Helper()
	eventually(t, soon, "the server is full", func() bool {
		_, err := cli.Put(bounded(t), "filler", strings.Repeat("x", 400_000))
		return errors.Is(err, rpctypes.ErrNoSpace)
	})
}

func TestServerAtItsQuota(t *testing.T) {
	t.Parallel()
	c := testbed.Etcd(t, 1, testbed.Own(), testbed.EtcdArgs("--quota-backend-bytes=1000000"))
	r := newRigOn(t, c.Addrs(), "x/")
	if err := r.Check(bounded(t)); err != nil {
		t.Fatal(err)
	}
	done, job, stuck := r.take("done"), r.take("job"), r.peer().take("stuck")
	if err := done.Mark(bounded(t), time.Hour); err != nil {
		t.Fatal(err)
	}
	fill(t, r.cli)

	t.Run("no job starts", func(t *testing.T) {
		_, err := job.Marked(bounded(t))
		wantErr(t, "Marked", err, rpctypes.ErrNoSpace)
		wantPermanent(t, "Marked", err)
		if !strings.Contains(err.Error(), "compact") {
			t.Errorf("%v: want the repair in the error", err)
		}
	})
	t.Run("marks are found", func(t *testing.T) {
		if marked, err := done.Marked(bounded(t)); !marked || err != nil {
			t.Errorf("Marked: %v, %v", marked, err)
		}
	})
	t.Run("marks are listed and forgotten", func(t *testing.T) {
		backendtest.WantList(t, r.Marks(""), "done")
		if found, err := r.Forget(bounded(t), "done"); !found || err != nil {
			t.Errorf("Forget: %v, %v", found, err)
		}
		backendtest.WantList(t, r.Marks(""))
	})
	t.Run("a new client removes a holder", func(t *testing.T) {
		operator := newDriver(t, c.Addrs(), "x/")
		if err := operator.Check(bounded(t)); err != nil {
			t.Errorf("Check: %v", err)
		}
		if err := operator.Remove(bounded(t), "stuck", uint64(stuck.revision)); err != nil {
			t.Errorf("Remove: %v", err)
		}
		if keys := r.entries("stuck"); len(keys) > 0 {
			t.Errorf("keys after Remove: %q", keys)
		}
	})
	t.Run("a refused attempt is cleaned up", func(t *testing.T) {
		l := r.lock("refused")
		_, err := l.Acquire(bounded(t))
		wantErr(t, "Acquire", err, rpctypes.ErrNoSpace)
		if err := l.Release(bounded(t)); err != nil && !errors.Is(err, driver.ErrNotHeld) {
			t.Errorf("Release: %v", err)
		}
	})
	t.Run("renewals count only until an election", func(t *testing.T) {
		if _, err := r.Renew(bounded(t)); err != nil {
			t.Errorf("Renew: %v", err)
		}
		r.pretendElection()
		_, err := r.Renew(bounded(t))
		wantErr(t, "Renew of a lease that the former leader may revoke", err, rpctypes.ErrNoSpace)
	})
	t.Run("the layout version is still required", func(t *testing.T) {
		wantErr(t, "Check without a version key", newDriver(t, c.Addrs(), "y/").Check(bounded(t)), rpctypes.ErrNoSpace)
	})
}

// A full server takes no abort key. If the acquire request arrives after the server was repaired,
// it blocks the lock only until the next renewal.
func TestLateRequestWithoutAbortKey(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l := r.lock("a")
	arrive, arrived := make(chan struct{}), make(chan struct{})
	r.tap.once("Txn", fault{kind: lateRequest, wait: arrive, done: arrived})
	if _, err := l.Acquire(bounded(t)); err == nil {
		t.Error("Acquire has succeeded without a reply")
	}
	r.tap.once("Txn", fault{kind: loseRequest, err: rpctypes.ErrGRPCNoSpace})
	err := l.Release(bounded(t))
	close(arrive)
	<-arrived
	if keys := r.entries("a"); err != nil || len(keys) != 1 {
		t.Fatalf("Release: %v; keys: %q, want that of the late request", err, keys)
	}
	w := r.peer().queue("a")
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Fatal(err)
	}
	granted(t, w, soon)
}
