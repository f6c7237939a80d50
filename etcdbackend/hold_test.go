package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock"
	"example.com/distlock/driver"
	corelease "example.com/distlock/internal/core/lease"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// detach makes l a hold that lasts for long.
func (r *rig) detach(l *lock) *lock {
	r.t.Helper()
	expect.NoError(r.t, l.PrepareDetach(bounded(r.t), long))
	l.Detach()
	return l
}

func (r *rig) extend(l *lock, ttl time.Duration) error {
	return r.Extend(bounded(r.t), l.req.Name, uint64(l.revision), ttl)
}

// grantedTTL returns the TTL of a lease, or 0 if it has ended.
func (r *rig) grantedTTL(id int64) time.Duration {
	r.t.Helper()
	reply, err := r.cli.TimeToLive(bounded(r.t), clientv3.LeaseID(id))
	expect.NoError(r.t, err)
	return time.Duration(reply.GrantedTTL) * time.Second
}

// onPut applies f to the next transaction that begins with a put.
func (r *rig) onPut(f fault) {
	r.tap.onNext(func(_ string, req any) bool {
		txn, ok := req.(*pb.TxnRequest)
		return ok && len(txn.Success) > 0 && txn.Success[0].GetRequestPut() != nil
	}, f)
}

func TestHoldKeepsItsPlace(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	p := r.peer()
	l := r.take("a")
	w := p.queue("a")
	r.detach(l)
	r.refused("a") // with another key
	r.changeLease()
	expect.NoError(t, r.End(bounded(t)))
	first := p.stored(l.key).Lease
	p.tap.once("LeaseRevoke", fault{kind: loseRequest})
	expect.NoError(t, p.extend(l, 2*long))
	p.checkHolds(l)
	waiting(t, w)

	second := p.stored(l.key).Lease
	expect.NoError(t, p.Remove(bounded(t), "a", uint64(l.revision)))
	granted(t, w, soon)
	eventually(t, soon, "no lease of the hold is left", func() bool { return p.grantedTTL(first) == 0 && p.grantedTTL(second) == 0 })
}

// A program may exit right after an extension. Close waits for a second at most, so a stall can spoil a trial.
func TestCloseRevokesFormerLease(t *testing.T) {
	t.Parallel()
	for range 3 {
		r := newRig(t)
		p := r.peer()
		l := r.detach(r.take("a"))
		first := r.stored(l.key).Lease
		p.tap.once("LeaseRevoke", fault{kind: slowRequest, between: func() { time.Sleep(50 * time.Millisecond) }}) // a distant server
		began := time.Now()
		expect.NoError(t, p.extend(l, 2*long))
		expect.NoError(t, p.Close(bounded(t)))
		stalled := time.Since(began) >= time.Second
		ttl := r.grantedTTL(first)
		if ttl == 0 {
			return
		}
		if !stalled {
			t.Fatalf("the former lease is left with a TTL of %v", ttl)
		}
	}
	t.Error("the former lease is left in each trial")
}

// The lock is detached just before one of the requests of a sweep, which has already seen its key on the lease.
func TestSweepSparesHold(t *testing.T) {
	t.Parallel()
	for _, kind := range []faultKind{slowRequest, slowReply} {
		r := newRig(t)
		l := r.take("a")
		r.tap.once("LeaseTimeToLive", fault{kind: kind, between: func() { r.detach(l) }})
		r.sweep()
		r.checkHolds(l)
	}
}

func TestExtendRefusesLockOnASession(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	hold := r.detach(r.take("hold"))
	l := r.lock("a")
	l.req.Metadata = string(r.stored(hold.key).Value) // ends as the value of a hold does
	acquire(t, l)
	for range 2 {
		wantErr(t, "Extend", r.extend(l, 2*long), distlock.ErrInvalid)
		if info, err := r.Inspect(bounded(t), "a"); info.Metadata != l.req.Metadata || !info.Expires.IsZero() {
			t.Errorf("Inspect: %+v, %v", info, err)
		}
		r.changeLease() // the key is then named for another lease, as that of a hold is
	}
}

func TestFailedDetach(t *testing.T) {
	t.Parallel()
	t.Run("before the move", func(t *testing.T) {
		r := newRig(t)
		l := r.take("a")
		r.tap.once("LeaseGrant", fault{kind: loseReply})
		err := l.PrepareDetach(bounded(t), long)
		if err == nil || errors.As(err, new(corelease.RemainsError)) || r.stored(l.key).Lease != int64(r.leaseID()) {
			t.Errorf("PrepareDetach: %v, want an error that leaves the key on its session", err)
		}
	})
	t.Run("key is gone", func(t *testing.T) {
		r := newRig(t)
		l := r.take("a")
		r.onPut(fault{kind: slowRequest, between: func() { r.remove(l.key) }})
		wantErr(t, "PrepareDetach", l.PrepareDetach(bounded(t), long), driver.ErrNotHeld)
		r.take("a")
	})
	for name, cleanUp := range map[string]func(*lock, context.Context) error{
		"Release": (*lock).Release,
		"End":     func(l *lock, ctx context.Context) error { return l.session.End(ctx) },
	} {
		t.Run("reply lost, and then "+name, func(t *testing.T) {
			r := newRig(t)
			l := r.take("a")
			r.onPut(fault{kind: loseReply})
			if err := l.PrepareDetach(bounded(t), long); !errors.As(err, new(corelease.RemainsError)) {
				t.Fatalf("PrepareDetach: %v, want the loss of the lock", err)
			}
			expect.NoError(t, cleanUp(l, bounded(t)))
			r.peer().take("a")
		})
	}
}

func TestRepeatedMoveOfAHold(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l := r.take("a")
	r.onPut(fault{kind: loseReply, err: status.Error(codes.Unavailable, "lost by the test")})
	r.detach(l)
	r.checkHolds(l)
}

func TestLateExtensionShortensNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l := r.detach(r.take("a"))
	wait, done := make(chan struct{}), make(chan struct{})
	r.onPut(fault{kind: lateRequest, wait: wait, done: done})
	if r.extend(l, 2*long) == nil {
		t.Error("Extend has succeeded without a reply")
	}
	expect.NoError(t, r.extend(l, 3*long))
	close(wait)
	<-done
	if ttl := r.grantedTTL(r.stored(l.key).Lease); ttl < 3*long-soon { // the call may have used up some of it
		t.Errorf("the hold has a lease of %v, want about %v", ttl, 3*long)
	}
}

// Another client moves the key, and revokes its former lease, before one of the requests of an extension.
func TestOvertakenExtension(t *testing.T) {
	t.Parallel()
	for _, method := range []string{"LeaseTimeToLive", "LeaseGrant", "Txn"} {
		for _, theirs := range []time.Duration{2 * long, 4 * long} {
			r := newRig(t)
			l, p := r.detach(r.take("a")), r.peer()
			r.tap.once(method, fault{kind: slowRequest, between: func() { expect.NoError(t, p.extend(l, theirs)) }})
			expect.NoError(t, r.extend(l, 3*long))
			if ttl := r.grantedTTL(r.stored(l.key).Lease); ttl < max(theirs, 3*long)-soon {
				t.Errorf("overtaken before %s by %v: the hold has a lease of %v", method, theirs, ttl)
			}
		}
	}
}

// The server rounds the time left down to seconds. So a call that asks more than a second after a move may need another.
func TestSimultaneousExtensionsShareAMove(t *testing.T) {
	t.Parallel()
	const callers = 200
	r := newRig(t)
	l := r.detach(r.take("a"))
	before := r.stored(l.key).Version
	var reading, calls sync.WaitGroup
	reading.Add(callers)
	arrived := 0
	r.tap.set(func(method string, _ any) fault {
		if method != "Range" || arrived == callers {
			return fault{}
		}
		arrived++
		return fault{kind: slowReply, between: func() { reading.Done(); reading.Wait() }}
	})
	began := time.Now()
	for range callers {
		calls.Go(func() {
			if err := r.extend(l, 2*long-time.Since(began)); err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
	took := time.Since(began)
	if moves := r.stored(l.key).Version - before; moves < 1 || moves > 1+int64(took/time.Second) {
		t.Errorf("the key has moved %d times in %v", moves, took)
	}
}

func TestShortExtensionMovesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l := r.detach(r.take("a"))
	first := r.stored(l.key).Lease
	if expect.NoError(t, r.extend(l, short)); r.stored(l.key).Lease != first {
		t.Error("a short extension has moved the key")
	}
}

// A new leader starts the lease again, but the former one may revoke it at its first end.
func TestExtensionAfterAnElection(t *testing.T) {
	t.Parallel()
	c := testbed.Etcd(t, 3, testbed.Own())
	r := newRigOn(t, c.Addrs(), "x/")
	l := r.detach(r.take("a"))
	first := r.stored(l.key).Lease
	elect(t, c, r)
	eventually(t, soon, "an extension of a lease that seems long enough", func() bool {
		left, err := r.conn.TimeLeft(bounded(t), clientv3.LeaseID(first))
		return (left.AtLeast > short || errors.Is(err, driver.ErrNotHeld)) && r.extend(l, short) == nil
	})
	now := r.stored(l.key).Lease
	if ttl := r.grantedTTL(now); now == first || ttl < long-soon {
		t.Errorf("the hold has the lease %x with %v, want another than %x with about %v", now, ttl, first, long)
	}
	r.checkHolds(l)
}

func TestHoldValue(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l := r.take("a")
	entry := string(r.stored(l.key).Value)
	r.detach(l)
	expect.NoError(t, r.extend(l, 2*long))
	kv := r.stored(l.key)
	info, err := r.Inspect(bounded(t), "a")
	expect.NoError(t, err)
	want := fmt.Sprintf("%s\nexpires=%s term=%d lease=%016x", entry, info.Expires.Format("2006-01-02T15:04:05.000Z"), r.lease.Load().maxTerm, kv.Lease)
	if string(kv.Value) != want {
		t.Errorf("the hold has the value %q, want %q", kv.Value, want)
	}
	_, err = r.lock("a").Acquire(bounded(t))
	if held, _ := errors.AsType[*driver.HeldError](err); held == nil || held.Metadata != "test" {
		t.Errorf("Acquire: %v, want a refusal with the metadata alone", err)
	}
}
