package etcdbackend

import (
	"crypto/rand"
	"errors"
	"os/exec"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/tier"
)

func TestConformance(t *testing.T) {
	conformance.Run(t, func(t *testing.T) conformance.Harness { return newHarness(t, testbed.Etcd(t, 1)) })
}

// TestConformanceOnCluster runs some cases on a cluster of three members.
func TestConformanceOnCluster(t *testing.T) {
	tier.Slow(t)
	conformance.Run(t, func(t *testing.T) conformance.Harness { return newHarness(t, testbed.Etcd(t, 3)) },
		"exclusion", "fairness", "fencing", "loss")
}

// These cases are for backends without sessions, or without another capability of etcd.
func TestConformanceSkips(t *testing.T) {
	backendtest.ClaimsAsDocumented(t, capabilities)
	backendtest.SkipsOnly(t, []string{
		"loss/other-locks-unaffected", "loss/other-locks-unaffected-with-many-locks",
		"ttl/per-client",
		"sharing/unsupported",
		"driver/renew-after-release", "driver/release-after-expiry", "driver/renew-checks-the-owner",
		"driver/each-request-restores-the-ttl", "driver/abandoned-place-expires", "driver/expired-data-is-not-shown",
		"capabilities/fencing-not-claimed", "capabilities/fifo-not-claimed", "capabilities/shared-session-not-claimed",
	}, &harness{}, &restartHarness{}, &authHarness{})
}

func TestCount(t *testing.T) {
	t.Parallel()
	h := newHarness(t, testbed.Etcd(t, 1))
	lease, err := h.admin.Grant(t.Context(), 3600)
	if err != nil {
		t.Fatal(err)
	}
	put := func(key string) error {
		_, err := h.admin.Put(t.Context(), key, "", clientv3.WithLease(lease.ID))
		return err
	}
	backendtest.CountsOnlyStrays(t, h, put, h.layout.abort(lease.ID, buckets), h.layout.abort(lease.ID, buckets-1), h.layout.done("job"))
}

// TestConformanceAcrossRestarts runs the cases that restart the server. Each case has its
// own server.
func TestConformanceAcrossRestarts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	conformance.RunRestarts(t, capabilities, func(t *testing.T) conformance.Harness {
		return &restartHarness{newHarness(t, testbed.Etcd(t, 1, testbed.Own()))}
	})
}

// A harness runs conformance cases on an etcd cluster, with a unique prefix.
type harness struct {
	backendtest.Network
	cluster *testbed.Cluster
	layout  layout
	admin   *clientv3.Client
}

var (
	_ conformance.DriverOpener = (*harness)(nil)
	_ conformance.Expirer      = (*harness)(nil)
	_ conformance.Partitioner  = (*harness)(nil)
	_ conformance.Delayer      = (*harness)(nil)
	_ conformance.Counter      = (*harness)(nil)
	_ conformance.Spawner      = (*harness)(nil)
	_ conformance.Restarter    = (*restartHarness)(nil)
)

func newHarness(t testing.TB, c *testbed.Cluster) *harness {
	return &harness{
		cluster: c,
		layout:  layout{"c-" + rand.Text() + "/"},
		admin:   connect(t, c.Addrs(), nil),
	}
}

// NewClient returns a Client that connects to each member through a separate proxy.
// Partition and Delay use these proxies.
func (h *harness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	ps, through := backendtest.Proxies(t, h.cluster.Servers())
	l, err := New(connect(t, through, nil), &Options{Prefix: h.layout.prefix}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	h.Add(l, ps...)
	return l
}

func (h *harness) OpenDriver(t testing.TB) driver.Driver {
	t.Helper()
	b, err := newBackend(connect(t, h.cluster.Addrs(), nil), &Options{Prefix: h.layout.prefix})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func (h *harness) Capabilities() driver.Capabilities { return capabilities }

// Expire revokes the holder's lease.
func (h *harness) Expire(t testing.TB, name string) {
	t.Helper()
	r, err := h.admin.Get(t.Context(), h.layout.dir(name), clientv3.WithFirstCreate()...)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Kvs) == 0 { // the lock has already expired, which can happen on a busy machine
		return
	}
	if _, err := h.admin.Revoke(t.Context(), clientv3.LeaseID(r.Kvs[0].Lease)); err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		t.Fatal(err)
	}
}

func (h *harness) Count(t testing.TB) int { return backendtest.Count(t, h.OpenDriver(t)) }

func (h *harness) Worker(t testing.TB) *exec.Cmd {
	return backendtest.Worker(t, h.layout.prefix, h.cluster.Addrs()...)
}

type restartHarness struct{ *harness }

func (h *restartHarness) Restart(t testing.TB) {
	for _, s := range h.cluster.Servers() {
		s.Restart(t, true)
	}
}
