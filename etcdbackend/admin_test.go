package etcdbackend

import (
	"fmt"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/conformance"
	"example.com/distlock/etcdbackend/internal/tools"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/tier"
)

// urlAndKeys returns a URL with a new prefix, and a function that lists its keys.
func urlAndKeys(t *testing.T) (url string, keys func() []string) {
	addrs, prefix := testbed.Etcd(t, 1).Addrs(), testbed.Name(t)
	cli := connect(t, addrs, nil)
	return "etcd://" + addrs[0] + "?prefix=" + prefix, func() (keys []string) {
		r, err := cli.Get(t.Context(), prefix, clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		for _, kv := range r.Kvs {
			keys = append(keys, string(kv.Key))
		}
		return keys
	}
}

func TestWipe(t *testing.T) {
	t.Parallel()
	url, keys := urlAndKeys(t)
	backendtest.Wipes(t, url, keys)
}

func TestWipeRevokesLeases(t *testing.T) {
	t.Parallel()
	addrs, prefix, ctx := testbed.Etcd(t, 1).Addrs(), testbed.Name(t), t.Context()
	cli, url := connect(t, addrs, nil), "etcd://"+addrs[0]+"?prefix="+prefix
	backendtest.FillScope(t, url, "run", time.Hour)
	mark, err := cli.Get(ctx, prefix+"/run/done/job")
	if err != nil {
		t.Fatal(err)
	}
	shared, err := cli.Grant(ctx, 3600)
	if err != nil {
		t.Fatal(err)
	}
	for page := range 3 { // more keys than Wipe reads at once
		puts := []clientv3.Op{clientv3.OpPut(prefix+"/outside", "", clientv3.WithLease(shared.ID))}
		for i := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprint(prefix, "/run/", page, "/", i), "", clientv3.WithLease(shared.ID)))
		}
		if _, err := cli.Txn(ctx).Then(puts...).Commit(); err != nil {
			t.Fatal(err)
		}
	}

	if err := backendtest.WipeScope(t, url, "run"); err != nil {
		t.Fatal(err)
	}
	if r, err := cli.TimeToLive(ctx, clientv3.LeaseID(mark.Kvs[0].Lease)); err != nil || r.TTL != -1 {
		t.Errorf("the mark's lease: %v, %v, want it revoked", r, err)
	}
	if r, err := cli.Get(ctx, prefix, clientv3.WithPrefix()); err != nil || r.Count != 1 {
		t.Errorf("keys: %v, %v, want only the one outside", r, err)
	}
}

// A former leader lists no keys for a lease that its successor has granted.
func TestWipeSparesUnknownLease(t *testing.T) {
	t.Parallel()
	r := newRigOn(t, testbed.Etcd(t, 1).Addrs(), testbed.Name(t),
		editReplies(func(r *etcdserverpb.LeaseTimeToLiveResponse) { r.TTL, r.Keys = -1, nil }))
	r.take("inside")
	outside := r.take("outside")
	if err := tools.Wipe(bounded(t), r.conn, r.dir("inside")); err != nil || len(r.entries("inside")) > 0 {
		t.Errorf("Wipe has left the key, or has failed: %v", err)
	}
	r.checkHolds(outside)
}

func TestRunURLLeavesNothing(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url, keys := urlAndKeys(t)
	backendtest.Harmless(t, url, keys, func() { conformance.RunURL(t, url, "lead") })
}
