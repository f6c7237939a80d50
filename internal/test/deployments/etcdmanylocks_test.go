//go:build deployments

package deployments

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// For each put with a lease, etcd checks that the user may write every key of that lease. So the
// time grows with the square of the number of locks, if they all have one lease.
func TestEtcdManyLocksWithRBAC(t *testing.T) {
	const few, many, maxRatio = 1_000, 10_000, 15
	d := etcdSetup{program: newestEtcd, login: byPassword}.start(t)
	// A short run is easily disturbed, so take the median of three.
	var short []time.Duration
	for round := range 3 {
		short = append(short, timeManyLocks(t, d, fmt.Sprint("few-", round), few))
	}
	slices.Sort(short)
	t.Logf("%d locks take %v", few, short) // the long run may not end
	long := timeManyLocks(t, d, "many", many)
	ratio := long.Seconds() / short[1].Seconds()
	fmt.Printf("%s with RBAC: %d locks in %.2f s, %d in %.2f s, ratio %.1f\n", d.version(t), few, short[1].Seconds(), many, long.Seconds(), ratio)
	if ratio > maxRatio {
		t.Errorf("%d locks take %.1f times as long as %d; want at most %d times", many, ratio, few, maxRatio)
	}
}

// timeManyLocks measures how long a new Client needs until it holds n locks.
func timeManyLocks(t *testing.T, d etcdDeployment, base string, n int) time.Duration {
	ctx, cancel := context.WithTimeout(t.Context(), 4*patience)
	defer cancel()
	c := d.open(t)
	defer c.Close()
	_, err := timeLock(ctx, c, base) // the login and the first lease do not count
	must(t, err)

	locks, errs := make(holders, n), make([]error, 64)
	var next atomic.Int64
	var workers sync.WaitGroup
	began := time.Now()
	for w := range errs {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < int64(n) && errs[w] == nil; i = next.Add(1) - 1 {
				locks[i], errs[w] = c.Lock(ctx, fmt.Sprint(base, "-", i))
			}
		})
	}
	workers.Wait()
	took := time.Since(began)
	if err := cmp.Or(errs...); err != nil {
		t.Fatalf("after %v and about %d of %d locks: %v", took, next.Load(), n, err)
	}
	for _, lock := range locks {
		must(t, lock.Err())
	}
	return took
}
