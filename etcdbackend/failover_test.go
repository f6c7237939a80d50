package etcdbackend

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/harness/testbed"
)

// A leader that was frozen revokes the leases that it knows. Here the test does that for it, since a
// real one does it only if it wins a race. TestEtcdThawedLeader in internal/test/deployments has a real one.
func TestLocksSurviveFormerLeader(t *testing.T) {
	t.Parallel()
	c := testbed.Etcd(t, 3, testbed.Own())
	r := newRigOn(t, c.Addrs(), "x/")
	rival := r.peer()
	ahead := rival.take("awaited")
	held, waiter, old := r.take("held"), r.queue("awaited"), r.leaseID()

	elect(t, c, r)
	eventually(t, soon, "a renewal after a change of the leader", func() bool {
		_, err := r.Renew(bounded(t))
		return err == nil
	})
	r.revokeLease(old)
	r.checkHolds(held)
	release(t, ahead)
	granted(t, waiter, soon)
}

// The following tests use a single server, and pretend that its term has changed.

func (r *rig) pretendElection() (old clientv3.LeaseID) {
	r.lease.Load().minTerm++
	return r.leaseID()
}

func (r *rig) changeLease() (old clientv3.LeaseID) {
	r.t.Helper()
	old = r.pretendElection()
	if _, err := r.Renew(bounded(r.t)); err != nil || r.leaseID() == old {
		r.t.Fatalf("Renew has kept the lease, or has failed: %v", err)
	}
	return old
}

func (r *rig) revokeLease(id clientv3.LeaseID) {
	r.t.Helper()
	if _, err := r.cli.Revoke(bounded(r.t), id); err != nil {
		r.t.Fatal(err)
	}
}

// checkHolds checks that the server has l as the holder, with its number and its metadata.
func (r *rig) checkHolds(l *lock) {
	r.t.Helper()
	if info, err := r.Inspect(bounded(r.t), l.req.Name); err != nil || info.Number != uint64(l.revision) || info.Metadata != "test" {
		r.t.Fatalf("Inspect returns %+v, %v; want the holder with the number %d", info, err, l.revision)
	}
}

// onMove applies f to the next transaction that moves keys.
func (r *rig) onMove(f fault) {
	r.tap.onNext(func(_ string, req any) bool {
		txn, ok := req.(*etcdserverpb.TxnRequest)
		if !ok || len(txn.Success) == 0 {
			return false
		}
		nested := txn.Success[0].GetRequestTxn().GetSuccess()
		return len(nested) > 0 && nested[0].GetRequestPut() != nil
	}, f)
}

// A former leader may have confirmed the renewal.
func TestRenewalNeedsTheTerm(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.tap.once("Range", fault{kind: loseRequest})
	if _, err := r.Renew(bounded(t)); err == nil || errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Renew: %v, want an error after which distlock tries again", err)
	}
}

// A proxy that leaves out the terms would hide all elections.
func TestRepliesWithoutTerm(t *testing.T) {
	t.Parallel()
	r := newRigOn(t, testbed.Etcd(t, 1).Addrs(), "test-"+rand.Text()+"/",
		editReplies(func(r *etcdserverpb.LeaseGrantResponse) { r.Header.RaftTerm = 0 }),
		editReplies(func(r *etcdserverpb.RangeResponse) { r.Header.RaftTerm = 0 }))
	_, err := r.Renew(bounded(t))
	wantErr(t, "Renew", err, conn.ErrReply)
}

func TestKeyThatArrivesAfterTheMove(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]faultKind{"answered": pass, "unanswered": loseReply} {
		r := newRig(t)
		l := r.lock(name)
		l.begin()
		old := r.changeLease()
		if kind != pass {
			r.tap.onNext(func(_ string, req any) bool {
				txn, ok := req.(*etcdserverpb.TxnRequest)
				return ok && len(txn.Compare) > 0
			}, fault{kind: kind})
			if _, err := l.Acquire(bounded(t)); err == nil {
				t.Fatal("Acquire has succeeded without a reply")
			}
		}
		acquire(t, l)
		r.revokeLease(old)
		r.checkHolds(l)
	}
}

// ErrNotHeld would make distlock give up all locks of the session.
func TestAttemptOutlivesItsLease(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	unsent, unanswered, abandoned := r.lock("unsent"), r.lock("unanswered"), r.lock("abandoned")
	unsent.begin()
	for _, l := range []*lock{unanswered, abandoned} {
		r.tap.once("Txn", fault{kind: loseReply})
		if _, err := l.Acquire(bounded(t)); err == nil {
			t.Fatal("Acquire has succeeded without a reply")
		}
	}
	r.revokeLease(r.changeLease())

	if _, err := unsent.Acquire(bounded(t)); !errors.Is(err, errLeaseReplaced) {
		t.Errorf("Acquire: %v, want %v", err, errLeaseReplaced)
	}
	for _, l := range []*lock{unsent, unanswered} {
		acquire(t, l)
		r.checkHolds(l)
	}
	if release(t, abandoned); len(r.entries("abandoned")) > 0 {
		t.Error("Release has left the key")
	}
}

func TestInterruptedMove(t *testing.T) {
	t.Parallel()
	interrupt := func(f fault) (*rig, *lock, clientv3.LeaseID) {
		r := newRig(t)
		l, old := r.take("a"), r.pretendElection()
		r.onMove(f)
		if _, err := r.Renew(bounded(t)); err == nil {
			t.Fatal("Renew has succeeded, although the key is on the former leader's lease")
		}
		return r, l, old
	}

	r, l, old := interrupt(fault{kind: loseRequest})
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Fatal(err)
	}
	r.revokeLease(old)
	r.checkHolds(l)

	r, _, _ = interrupt(fault{kind: loseRequest})
	if err := r.End(bounded(t)); err != nil || len(r.entries("a")) > 0 {
		t.Errorf("End has left the key, or has failed: %v", err)
	}

	arrive, arrived := make(chan struct{}), make(chan struct{})
	r, l, _ = interrupt(fault{kind: lateRequest, wait: arrive, done: arrived})
	second := r.changeLease()
	close(arrive)
	<-arrived
	r.revokeLease(second)
	r.checkHolds(l)
}

// A restore can bring back a key that has moved.
func TestOrphanOfEarlierLease(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l := r.take("a")
	r.changeLease()
	release(t, l)
	if _, err := r.cli.Put(bounded(t), l.key, "", clientv3.WithLease(r.leaseID())); err != nil {
		t.Fatal(err)
	}
	eventually(t, soon, "the orphan is gone", func() bool {
		_, err := r.Renew(bounded(t))
		return err == nil && !slices.Contains(r.entries("a"), l.key)
	})
}

// A server fills in the term when it sends the reply, which can be after an election. No real server can be
// made to do that at will, so the test changes the terms in the replies.
func TestElectionDuringGrant(t *testing.T) {
	t.Parallel()
	var elections atomic.Uint64
	r := newDriver(t, testbed.Etcd(t, 1).Addrs(), "test-"+rand.Text()+"/",
		editReplies(func(r *etcdserverpb.LeaseGrantResponse) { r.Header.RaftTerm += elections.Add(1) }),
		editReplies(func(r *etcdserverpb.RangeResponse) { r.Header.RaftTerm += elections.Load() }))
	if err := r.Check(bounded(t)); err != nil {
		t.Fatal(err)
	}
	r.open(long)
	for _, which := range []string{"first", "second"} {
		old := r.leaseID()
		if _, err := r.Renew(bounded(t)); err != nil || r.leaseID() == old {
			t.Fatalf("Renew has kept the %s lease, which the former leader knows, or has failed: %v", which, err)
		}
	}
}

func TestEndDeletesKeyThatArrivesAfterTheMove(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	arrive, arrived := make(chan struct{}), make(chan struct{})
	r.tap.onAcquire(fault{kind: lateRequest, wait: arrive, done: arrived})
	if _, err := r.lock("a").Acquire(bounded(t)); err == nil {
		t.Error("Acquire has succeeded without a reply")
	}
	r.changeLease()
	r.changeLease()
	close(arrive)
	<-arrived
	if err := r.End(bounded(t)); err != nil || len(r.entries("a")) > 0 {
		t.Errorf("End has left the key, or has failed: %v", err)
	}
}

// A late copy of the acquire request uses the lease and the abort key that it began with.
func TestRemoveKeyThatHasMoved(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, ended := range []bool{false, true} {
		arrive, arrived := make(chan struct{}), make(chan struct{})
		r.tap.onAcquire(fault{kind: lateRequest, wait: arrive, done: arrived, err: status.Error(codes.Unavailable, "lost by the test")})
		name := fmt.Sprint(ended)
		number := acquire(t, r.lockLost(name, func(error) {}))
		if old := r.changeLease(); ended {
			r.revokeLease(old)
		}
		err := r.Remove(bounded(t), name, number)
		close(arrive)
		<-arrived
		if keys := r.entries(name); err != nil || len(keys) > 0 {
			t.Errorf("first lease has ended: %t: Remove returns %v, and leaves the keys %q", ended, err, keys)
		}
	}
}

// The key cannot move, since somebody has revoked the new lease. It still exists, so the attempt has not ended.
func TestReleaseKeyThatCannotMove(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l := r.lock("a")
	l.begin()
	r.changeLease()
	r.revoke()
	if _, err := l.Acquire(bounded(t)); err == nil {
		t.Error("Acquire has succeeded, although the key is on the former leader's lease")
	}
	if err := l.Release(bounded(t)); err != nil || len(r.entries("a")) > 0 {
		t.Errorf("Release has left the key, or has failed: %v", err)
	}
}

func TestMoveAndSweepWithinServersLimit(t *testing.T) {
	t.Parallel()
	r := newRigOn(t, testbed.Etcd(t, 1, testbed.Own(), testbed.EtcdArgs("--max-txn-ops=4")).Addrs(), "x/")
	var locks []*lock
	for i := range 9 {
		locks = append(locks, r.take(fmt.Sprint(i)))
	}
	r.revokeLease(r.changeLease())
	for _, l := range locks {
		r.checkHolds(l)
		orphan(l)
	}
	eventually(t, soon, "the orphans are gone", func() bool {
		r.sweep()
		return !slices.ContainsFunc(locks, func(l *lock) bool { return len(r.entries(l.req.Name)) > 0 })
	})
}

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

func TestWhoMayDenyLease(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		grant, denial, current uint64 // terms; a current term of 0 makes the read fail
		ended                  bool
	}{
		"the leader that has granted it":  {grant: 5, denial: 5, ended: true},
		"a later leader":                  {grant: 5, denial: 6, ended: true},
		"a member that has just started":  {grant: 5, denial: 0, current: 5},
		"the leader after a restore":      {grant: 5, denial: 2, current: 2, ended: true},
		"a former leader":                 {grant: 5, denial: 4, current: 5},
		"a former leader, and none other": {grant: 5, denial: 4},
	} {
		r := newRigOn(t, testbed.Etcd(t, 1).Addrs(), "test-"+rand.Text()+"/",
			editReplies(func(r *etcdserverpb.LeaseGrantResponse) { r.Header.RaftTerm = tc.grant }),
			editReplies(func(r *etcdserverpb.LeaseKeepAliveResponse) { r.Header.RaftTerm, r.TTL = tc.denial, 0 }),
			editReplies(func(r *etcdserverpb.RangeResponse) { r.Header.RaftTerm = tc.current }))
		for range 2 {
			if _, err := r.Renew(bounded(t)); err == nil || errors.Is(err, driver.ErrNotHeld) != tc.ended {
				t.Errorf("%s: Renew: %v, want ErrNotHeld: %t", name, err, tc.ended)
			}
		}
		if !tc.ended && r.tap.counts()["LeaseKeepAlive"] < 2 {
			t.Errorf("%s: the second renewal has used the same stream, and so the same member", name)
		}
	}
}
