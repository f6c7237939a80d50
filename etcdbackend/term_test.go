package etcdbackend

import (
	"crypto/rand"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"example.com/distlock/internal/harness/testbed"
)

// An idle client misses an election. Its next session must not need another lease, which a full
// cluster would refuse.
func TestSessionAfterUnnoticedElection(t *testing.T) {
	t.Parallel()
	var elections atomic.Uint64
	r := newDriver(t, testbed.Etcd(t, 1).Addrs(), "test-"+rand.Text()+"/",
		editReplies(func(r *etcdserverpb.LeaseGrantResponse) { r.Header.RaftTerm += elections.Load() }),
		editReplies(func(r *etcdserverpb.RangeResponse) { r.Header.RaftTerm += elections.Load() }))
	if err := r.Check(bounded(t)); err != nil {
		t.Fatal(err)
	}
	elections.Add(1)
	r.open(long)
	r.tap.once("LeaseGrant", fault{kind: loseRequest, err: rpctypes.ErrGRPCNoSpace})
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Errorf("Renew: %v", err)
	}
}
