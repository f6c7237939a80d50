//go:build deployments

package deployments

import (
	"flag"
	"fmt"
	"testing"
	"time"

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
