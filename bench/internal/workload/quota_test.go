package workload

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

func TestNearQuota(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		size, quota int64
		near        bool
	}{{80, 100, false}, {81, 100, true}, {1600 << 20, 0, false}, {1700 << 20, 0, true}, {1 << 40, -1, false}} {
		if err := nearQuota(c.size, c.quota); (err != nil) != c.near {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestGivenEtcdKeepsItsSpace(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const quota = 4 << 20
	servers := []string{"etcd://" + testbed.Etcd(t, 1, testbed.Own(), testbed.EtcdArgs("--quota-backend-bytes=4194304", "--backend-batch-limit=1")).Addrs()[0]}
	subjects, err := subjectsFor(servers)
	if err != nil {
		t.Fatal(err)
	}
	s := subjects[0]
	etcd, err := target.OpenEtcd(t.Context(), s.Target)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = etcd.Close() }()

	r := &runner{callLimit: time.Minute, progress: newProgress(io.Discard, nil)}
	defer r.progress.stop()
	sent := s.Requests()
	r.withinQuota(t.Context(), s, func(context.Context, *subject) {})
	if s.res.Failure != "" || s.Requests() != sent {
		t.Errorf("an empty database: %q, and %d requests were counted", s.res.Failure, s.Requests()-sent)
	}
	r.withinQuota(t.Context(), s, func(ctx context.Context, _ *subject) {
		for size := int64(0); size < quota*85/100 && ctx.Err() == nil; {
			_, _ = etcd.Client.Put(ctx, "filler", strings.Repeat("x", 64<<10)) // the size tells
			if status, err := etcd.Client.Status(ctx, s.URL.Hosts[0]); err == nil {
				size = status.DbSize
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(20 * time.Second):
			t.Error("the workload was not stopped")
		}
	})
	if !strings.Contains(s.res.Failure, "quota") {
		t.Errorf("a growing database: %q", s.res.Failure)
	}

	report, err := Run(t.Context(), Config{Servers: servers, Workloads: []string{"reentry"}, TTL: target.DefaultTTL})
	if err != nil {
		t.Fatal(err)
	}
	if res := report.Results[0]; report.Err() == nil || res.Reentry.Ran || !strings.Contains(res.Failure, "quota") {
		t.Errorf("a full database: %+v", res)
	}
}
