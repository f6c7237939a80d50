package etcdbackend

import (
	"net"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
)

// Servers that run alone with the default settings all have the same cluster ID, and so do these.
func TestSeparateClustersAreRefused(t *testing.T) {
	t.Parallel()
	var addrs []string
	for range 2 {
		const peer = "http://127.0.0.1:1" // a cluster of one never connects to it
		addrs = append(addrs, testbed.Etcd(t, 1, testbed.Own(), testbed.EtcdArgs("--name=default", "--initial-cluster-token=etcd-cluster",
			"--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer)).Addrs()[0])
	}
	mixed := append(testbed.Etcd(t, 3).Addrs(), addrs[0])
	for _, endpoints := range [][]string{addrs, {addrs[1], "127.0.0.1:1", addrs[0]}, mixed} {
		for range 3 {
			var err error
			eventually(t, soon, "Check fails, or is too quick to have passed over an endpoint", func() bool {
				const patience = 200 * time.Millisecond // the least that Check waits for each endpoint
				r, began := newDriver(t, endpoints, "locks"), time.Now()
				err = r.Check(bounded(t))
				return err != nil || time.Since(began) < patience
			})
			wantPermanent(t, "Check", err)
			if err == nil || !strings.Contains(err.Error(), "different clusters") {
				t.Fatalf("%q: %v, want the cause", endpoints, err)
			}
		}
	}
}

func TestOneClusterIsAccepted(t *testing.T) {
	t.Parallel()
	cluster := testbed.Etcd(t, 3)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	addrs, otherName := cluster.Addrs(), cluster.Servers()[0].Proxy(t).Addr()
	for _, endpoints := range [][]string{addrs, {addrs[0], otherName}, {"127.0.0.1:1", silent.Addr().String(), addrs[2]}} {
		if err := newDriver(t, endpoints, testbed.Name(t)).Check(bounded(t)); err != nil {
			t.Errorf("%q: %v", endpoints, err)
		}
	}
}
