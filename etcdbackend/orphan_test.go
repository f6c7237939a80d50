package etcdbackend

import (
	"fmt"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
)

// orphan ends the attempt l, but leaves its key at the server with its old revision. That is
// the state after a release and a restore from an earlier snapshot. The testbed cannot
// restore snapshots, since that needs etcdutl.
func orphan(l *lock) *lock {
	l.session.held.Delete(l)
	l.end()
	return l
}

// An attempt that finds an orphan under its key gets a new number, even if one of its own
// requests might have put that key.
func TestOrphanIsNotAdopted(t *testing.T) {
	for what, kind := range map[string]faultKind{"answered": pass, "request lost": loseRequest, "reply lost": loseReply} {
		for _, queue := range []bool{false, true} {
			t.Run(fmt.Sprint(what, "/queue=", queue), func(t *testing.T) {
				r := newRig(t)
				old := orphan(r.take("a"))
				r.tap.onAcquire(fault{kind: kind, err: status.Error(codes.Unavailable, "lost by the test")})
				var number uint64
				if queue {
					number = granted(t, r.queue("a"), soon)
				} else {
					number = acquire(t, r.lock("a"))
				}
				if int64(number) <= old.revision {
					t.Errorf("tokens out of order: %d after %d", number, old.revision)
				}
			})
		}
	}
}

func TestOrphanOfWaiterIsNotAdopted(t *testing.T) {
	r := newRig(t)
	r.peer().take("a")
	l := r.lock("a")
	if err := tryOnce(t, l, true); err != nil {
		t.Fatal(err)
	}
	orphan(l)
	r.refused("a")
}

// After a restore without a bump, the key of another contender can get a waiter's revision.
func TestKeyWithSameRevisionIsNotAdopted(t *testing.T) {
	r := newRig(t)
	l := r.lock("a")
	l.begin()
	l.revision = r.peer().take("a").revision
	_, err := l.Wait(bounded(t))
	wantErr(t, "Wait", err, driver.ErrNotHeld)
}

// One renewal deletes all orphans, and no other key of the lease.
func TestRenewalDeletesOrphans(t *testing.T) {
	r := newRig(t)
	p := r.peer()
	p.take("awaited")
	r.abandonAttempt("a")
	foreign := r.dir("foreign") + "key"
	if _, err := r.cli.Put(t.Context(), foreign, "", clientv3.WithLease(r.leaseID())); err != nil {
		t.Fatal(err)
	}
	want := []string{r.abort(r.leaseID(), bucketOf("a")), r.queue("awaited").key, foreign, r.take("held").key}
	for i := range conn.MaxOps + 1 {
		orphan(r.take(fmt.Sprint(i)))
	}
	w := p.queue("0")
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Fatal(err)
	}
	granted(t, w, soon)
	eventually(t, soon, "the sweep has ended", func() bool { return r.sweeps.Last() != nil })
	lease, err := r.cli.TimeToLive(bounded(t), r.leaseID(), clientv3.WithAttachedKeys())
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, key := range lease.Keys {
		got = append(got, string(key))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("the lease has the keys %q, want %q", got, want)
	}
}

// An attempt takes the key of an orphan just before one of the three requests of a sweep.
func TestSweepSparesNewAttempt(t *testing.T) {
	for step := range 3 {
		r := newRig(t)
		orphan(r.take("a"))
		var l *lock
		r.tap.set(func(string, any) fault {
			if step--; step != -1 {
				return fault{}
			}
			return fault{kind: slowRequest, between: func() { l = r.take("a") }}
		})
		r.sweep()
		r.peer().refused("a")
		release(t, l)
	}
}
