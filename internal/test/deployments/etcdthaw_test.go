//go:build deployments

package deployments

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"example.com/distlock"
)

var thaws = flag.Int("thaws", 20, "how often TestEtcdThawedLeader freezes a leader")

// A leader that wakes up finds that all its leases have expired, and may revoke them before it learns
// that another member has been renewing them.
func TestEtcdThawedLeader(t *testing.T) {
	t.Parallel()
	const ttl = 8 * time.Second // outlasts an election
	d := etcdSetup{program: newestEtcd}.start(t)
	rival, taken := d.open(t), 0
	for round := range *thaws {
		holder := d.open(t, distlock.WithTTL(ttl))
		lock, err := holder.Lock(t.Context(), fmt.Sprint("job-", round), distlock.WithWait(patience))
		must(t, err)
		old := d.cluster.Leader(t)
		old.Pause(t)
		expired := time.Now().Add(ttl) // in the eyes of old
		eventually(t, "the lock outlasts that", func() bool { return lock.Err() != nil || time.Now().After(expired) })
		old.Resume(t)
		must(t, lock.Err())
		d.waitFollows(t, old)

		second, err := rival.Lock(t.Context(), lock.Name(), distlock.WithWait(time.Second))
		if err == nil || lock.Err() != nil {
			taken++
			t.Errorf("round %d: the rival's Lock returns %v, and the holder's lock has the error %v", round, err, lock.Err())
		}
		_ = second.Unlock()
		_ = holder.Close()
	}
	t.Logf("%d of %d thawed leaders have taken a lock away", taken, *thaws)
}

// A full cluster grants no lease to which locks could move. So they must end before the frozen leader
// could revoke them, whether or not it wins its race this time. Waiters need no write to get in.
func TestEtcdThawAtQuota(t *testing.T) {
	t.Parallel()
	const holders, ttl = 40, 12 * time.Second
	d := etcdSetup{program: newestEtcd, args: quotaArgs}.start(t)
	rival := d.open(t, distlock.WithTTL(time.Hour)) // it needs no renewal
	var locks []*distlock.Lock
	var waiters sync.WaitGroup
	t.Cleanup(waiters.Wait)
	for i := range holders {
		lock, err := d.open(t, distlock.WithTTL(ttl)).Lock(t.Context(), fmt.Sprint("job-", i), distlock.WithWait(patience))
		must(t, err)
		locks = append(locks, lock)
		waiters.Go(func() {
			if _, err := rival.Lock(t.Context(), lock.Name(), distlock.WithWait(ttl+2*patience)); err != nil {
				t.Errorf("the rival's Lock: %v", err)
			} else if lock.Err() == nil {
				t.Errorf("%s: two holders at once", lock.Name())
			}
		})
		eventually(t, "the rival waits", func() bool {
			info, err := rival.Inspect(t.Context(), lock.Name())
			return err == nil && info.Waiters == 1
		})
	}
	d.fill(t)
	for _, lock := range locks {
		must(t, lock.Err())
	}

	old := d.cluster.Leader(t)
	old.Pause(t)
	time.Sleep(ttl) // the holders' leases expire in the eyes of old
	for _, lock := range locks {
		if lock.Err() == nil {
			t.Errorf("%s is still held, although the frozen leader may revoke it", lock.Name())
		}
	}
	old.Resume(t)
	waiters.Wait()
}

// A renewal that a full cluster has refused is repeated until the lock's deadline.
func TestEtcdRepairAfterElection(t *testing.T) {
	t.Parallel()
	d := etcdSetup{program: newestEtcd, args: quotaArgs}.start(t)
	var refused atomic.Bool
	holder := d.open(t, distlock.WithTTL(time.Minute), distlock.WithObserver(func(_ context.Context, e distlock.Event) {
		if errors.Is(e.Err, rpctypes.ErrNoSpace) {
			refused.Store(true)
		}
	}))
	lock, err := holder.Lock(t.Context(), "job", distlock.WithWait(patience))
	must(t, err)
	d.fill(t)

	old := d.cluster.Leader(t)
	old.Pause(t)
	eventually(t, "the cluster refuses a new lease", refused.Load)
	deadline := lock.ValidUntil()
	old.Resume(t)
	d.waitFollows(t, old)
	d.repair(t)
	eventually(t, "a renewal counts", func() bool { return lock.Err() != nil || lock.ValidUntil().After(deadline) })
	checkStillHeld(t, d.open(t), lock)
}
