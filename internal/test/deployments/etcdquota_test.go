//go:build deployments

package deployments

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
)

// quota is quick to fill, and has room for all conformance cases.
const quota = 32 << 20

var quotaArgs = []string{fmt.Sprint("--quota-backend-bytes=", quota)}

// fill overwrites one key until its history has used up the quota, and etcd has raised its alarm.
func (d etcdDeployment) fill(t testing.TB) {
	value := strings.Repeat("x", 512<<10)
	eventually(t, "etcd reaches its quota", func() bool {
		_, err := d.root.Put(t.Context(), "filler", value)
		return errors.Is(err, rpctypes.ErrNoSpace)
	})
	eventually(t, "etcd raises its alarm", func() bool {
		list, err := d.root.AlarmList(t.Context())
		return err == nil && len(list.Alarms) > 0
	})
}

// repair frees the space as an operator would: it compacts, defragments and disarms.
func (d etcdDeployment) repair(t testing.TB) {
	ctx := t.Context()
	deleted, err := d.root.Delete(ctx, "filler")
	must(t, err)
	if _, err = d.root.Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical()); !errors.Is(err, rpctypes.ErrCompacted) {
		must(t, err) // the torture test may have compacted meanwhile
	}
	for _, addr := range d.cluster.Addrs() {
		// Compact waits only for the member that it has asked.
		eventually(t, addr+" has space again", func() bool {
			_, err := d.root.Defragment(ctx, addr)
			must(t, err)
			status, err := d.root.Status(ctx, addr)
			must(t, err)
			return status.DbSize < quota/8
		})
	}
	_, err = d.root.AlarmDisarm(ctx, &clientv3.AlarmMember{})
	must(t, err)
}

func (d etcdDeployment) fillAndRepair(t testing.TB) {
	d.fill(t)
	d.repair(t)
}

func TestEtcdQuota(t *testing.T) {
	t.Parallel()
	d := etcdSetup{program: newestEtcd, args: quotaArgs}.start(t)
	ctx, holder, operator := t.Context(), d.open(t), d.open(t)
	take := func(name string) *distlock.Lock {
		lock, err := holder.Lock(ctx, name, distlock.WithWait(patience))
		must(t, err)
		return lock
	}
	kept, released, forced, blocker := take("kept"), take("released"), take("forced"), take("queued-job")
	var runs atomic.Int64
	once := func(c *distlock.Client, name string, wait time.Duration) (bool, error) {
		return distlock.Once(ctx, c, name, time.Hour, func(context.Context, *distlock.Lock) error {
			runs.Add(1)
			return nil
		}, distlock.WithWait(wait))
	}

	// Callers that are in the queue already need no write to get the lock, but one for the mark.
	callers := []*distlock.Client{d.open(t), d.open(t), d.open(t)}
	var queued sync.WaitGroup
	t.Cleanup(queued.Wait)
	for _, c := range callers {
		queued.Go(func() { _, _ = once(c, blocker.Name(), patience) }) // it may fail, or wait for the repair
	}
	waiting := func() int {
		info, err := operator.Inspect(ctx, blocker.Name())
		must(t, err)
		return info.Waiters
	}
	eventually(t, "the callers of Once wait", func() bool { return waiting() == len(callers) })
	d.fill(t)

	checkFree := func(t *testing.T, name string) {
		if info, err := operator.Inspect(ctx, name); err != nil || info.Held {
			t.Errorf("Inspect returns %+v, %v; want a free lock", info, err)
		}
	}
	t.Run("Inspect by a new Client", func(t *testing.T) {
		if info, err := d.open(t).Inspect(ctx, kept.Name()); err != nil || info.Token != kept.Token() {
			t.Errorf("Inspect returns %+v, %v; want the holder with token %v", info, err, kept.Token())
		}
	})
	t.Run("ForceUnlock by a new Client", func(t *testing.T) {
		must(t, d.open(t).ForceUnlock(ctx, forced.Name(), forced.Token()))
		checkFree(t, forced.Name())
	})
	t.Run("Unlock", func(t *testing.T) {
		must(t, released.Unlock())
		checkFree(t, released.Name())
	})
	t.Run("Once", func(t *testing.T) {
		must(t, blocker.Unlock())
		if ran, err := once(holder, "new-job", 2*time.Second); ran || err == nil {
			t.Errorf("Once returns %t, %v; want an error", ran, err)
		}
		eventually(t, "each caller in the queue has had its turn", func() bool { return runs.Load() > 0 || waiting() == 0 })
		if n := runs.Load(); n > 0 {
			t.Errorf("%d jobs have started, although etcd refuses their marks", n)
		}
	})

	d.repair(t)
	queued.Wait()
	t.Run("after the repair", func(t *testing.T) {
		checkStillHeld(t, operator, kept)
		for _, c := range append(callers, holder, d.open(t)) {
			for _, name := range []string{released.Name(), forced.Name()} {
				_, err := timeLock(ctx, c, name)
				must(t, err)
			}
			for _, name := range []string{blocker.Name(), "new-job"} {
				_, err := once(c, name, patience)
				must(t, err)
			}
		}
		if n := runs.Load(); n != 2 {
			t.Errorf("two jobs have run %d times", n)
		}
	})
}
