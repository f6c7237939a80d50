package workload

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/serverurl"
)

// Each lock and release adds to etcd's history. Once a member reaches its quota, the cluster refuses
// the writes of all its users until an operator steps in.
const (
	defaultQuota  = 2 << 30
	quotaShare    = 0.8 // as in distlock check
	quotaInterval = 200 * time.Millisecond
)

// withinQuota calls run. If s is an etcd that the run has not started, and is close to its quota
// before or meanwhile, withinQuota skips or cancels the call, and sets the Failure of s.
func (r *runner) withinQuota(ctx context.Context, s *subject, run func(context.Context, *subject)) {
	if s.Target == nil || s.Backend != "etcd" || s.Fault != nil || s.res.Failure != "" {
		run(ctx, s)
		return
	}
	if err := r.watchQuota(ctx, s, run); err != nil && ctx.Err() == nil {
		s.res.Failure = err.Error()
		r.progress.say("%s: %v", s.res.Label(), err)
	}
}

func (r *runner) watchQuota(ctx context.Context, s *subject, run func(context.Context, *subject)) error {
	members, closeAll, err := r.dialMembers(ctx, s.Target)
	if err != nil {
		return fmt.Errorf("the servers do not respond: %w", err)
	}
	defer closeAll()
	if err := r.checkQuota(ctx, s, members); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		defer stop()
		for err == nil && Sleep(ctx, quotaInterval) == nil {
			err = r.checkQuota(ctx, s, members)
		}
	})
	run(ctx, s)
	stop()
	wg.Wait()
	return err
}

// dialMembers connects to each host of t. The requests on these connections do not count for t.
func (r *runner) dialMembers(ctx context.Context, t *target.Target) (members []pb.MaintenanceClient, closeAll func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, r.callLimit)
	defer cancel()
	etcd, err := target.OpenEtcd(ctx, t.Variant(func(u *serverurl.URL) { u.Sent = nil }))
	if err != nil {
		return nil, nil, err
	}
	closers := []func() error{etcd.Close}
	closeAll = func() {
		for _, f := range closers {
			_ = f() // the result does not depend on it
		}
	}
	for _, addr := range etcd.Client.Endpoints() {
		c, err := etcd.Client.Dial(addr)
		if err != nil {
			closeAll()
			return nil, nil, err
		}
		members, closers = append(members, pb.NewMaintenanceClient(c)), append(closers, c.Close)
	}
	return members, closeAll, nil
}

// checkQuota returns an error if a member is close to its quota. It says once if one does not tell.
func (r *runner) checkQuota(ctx context.Context, s *subject, members []pb.MaintenanceClient) error {
	all, errs := admin.AskAll(ctx, members, func(ctx context.Context, m pb.MaintenanceClient) (*pb.StatusResponse, error) {
		return m.Status(ctx, &pb.StatusRequest{})
	})
	if err := cmp.Or(errs...); err != nil && ctx.Err() == nil && !s.unwatched {
		s.unwatched = true
		r.progress.say("%s: the size of the database cannot be watched, so the run may fill its quota: %v", s.res.Label(), err)
	}
	for _, status := range all {
		if err := nearQuota(status.GetDbSize(), status.GetDbSizeQuota()); err != nil {
			return err
		}
	}
	return nil
}

// nearQuota takes the figures of a status. The quota is 0 if etcd does not tell, and below 0 if there is none.
func nearQuota(size, quota int64) error {
	which := "its"
	if quota == 0 {
		which, quota = "the default", defaultQuota
	}
	if quota < 0 || float64(size) <= quotaShare*float64(quota) {
		return nil
	}
	return fmt.Errorf("stopped before etcd reaches its quota: the database has %d MiB of %s %d MiB; compact and defragment it, or raise --quota-backend-bytes", size>>20, which, quota>>20)
}
