package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/exclusion"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// isAcquire reports whether req contains a transaction of lock.put.
func isAcquire(req any) bool {
	tx, ok := req.(*etcdserverpb.TxnRequest)
	return ok && slices.ContainsFunc(tx.Success, func(op *etcdserverpb.RequestOp) bool {
		return op.GetRequestPut() != nil && len(tx.Compare) >= 2 || op.GetRequestTxn() != nil && isAcquire(op.GetRequestTxn())
	})
}

// onAcquire applies f to the next acquire transaction.
func (tp *tap) onAcquire(f fault) {
	tp.onNext(func(_ string, req any) bool { return isAcquire(req) }, f)
}

// tryOnce calls Enqueue if queue is true, and Acquire otherwise.
func tryOnce(t testing.TB, l *lock, queue bool) error {
	var err error
	if queue {
		_, _, err = l.Enqueue(bounded(t))
	} else {
		_, err = l.Acquire(bounded(t))
	}
	return err
}

// lateAttempt makes an attempt that fails, although its transaction is still on its way to
// the server. arrive delivers the transaction.
func (r *rig) lateAttempt(l *lock, queue bool) (arrive func()) {
	r.t.Helper()
	send, done := make(chan struct{}), make(chan struct{})
	r.tap.onAcquire(fault{kind: lateRequest, wait: send, done: done})
	if tryOnce(r.t, l, queue) == nil {
		r.t.Fatal("the attempt should have failed")
	}
	return func() { close(send); <-done }
}

// abandon releases an attempt with an unknown outcome.
func abandon(t testing.TB, l *lock) {
	t.Helper()
	if err := l.Release(bounded(t)); err != nil && !errors.Is(err, driver.ErrNotHeld) {
		t.Fatal(err)
	}
}

// abandonAttempt makes an attempt whose request is lost, and abandons it.
func (r *rig) abandonAttempt(name string) {
	r.t.Helper()
	l := r.lock(name)
	r.tap.onAcquire(fault{kind: loseRequest})
	if tryOnce(r.t, l, false) == nil {
		r.t.Fatal("the attempt should have failed")
	}
	abandon(r.t, l)
}

// sameBucket returns another name that has the same abort key as name.
func sameBucket(name string) string {
	for i := 0; ; i++ {
		if n := fmt.Sprint(name, i); bucketOf(n) == bucketOf(name) {
			return n
		}
	}
}

// An acquire transaction that reaches the server after its attempt was abandoned has no
// effect, although its lease still exists.
func TestLateTransactionHasNoEffect(t *testing.T) {
	for _, queue := range []bool{false, true} {
		kind := map[bool]string{false: "Acquire", true: "Enqueue"}[queue]
		check := func(what string, f func(t *testing.T, r *rig, l *lock) (wantKeys int)) {
			t.Run(kind+"/"+what, func(t *testing.T) {
				r := newRig(t)
				want := f(t, r, r.lock("a"))
				if keys := r.entries("a"); len(keys) != want {
					t.Fatalf("%d entries, want %d: %v", len(keys), want, keys)
				}
				if want == 0 {
					release(t, r.take("a"))
				}
			})
		}
		check("not abandoned: it takes effect", func(_ *testing.T, r *rig, l *lock) int {
			r.lateAttempt(l, queue)()
			return 1
		})
		check("abandoned", func(t *testing.T, r *rig, l *lock) int {
			arrive := r.lateAttempt(l, queue)
			abandon(t, l)
			arrive()
			return 0
		})
		check("two attempts at the name abandoned", func(t *testing.T, r *rig, l *lock) int {
			other := r.lock("a")
			arrive := r.lateAttempt(other, queue)
			abandon(t, other)
			arriveSecond := r.lateAttempt(l, queue)
			abandon(t, l)
			arrive()
			arriveSecond()
			return 0
		})
		check("attempts at another name of the bucket abandoned", func(t *testing.T, r *rig, l *lock) int {
			r.abandonAttempt(sameBucket("a"))
			arrive := r.lateAttempt(l, queue)
			r.abandonAttempt(sameBucket("a"))
			abandon(t, l)
			r.abandonAttempt(sameBucket("a"))
			release(t, r.take(sameBucket("a")))
			arrive()
			return 0
		})
		for _, code := range []codes.Code{codes.Unavailable, codes.Canceled, codes.DeadlineExceeded} {
			// The driver repeats the request itself. If the client library did, the driver
			// would not know of the first copy.
			check(fmt.Sprintf("second copy released after %v", code), func(t *testing.T, r *rig, l *lock) int {
				send, done := make(chan struct{}), make(chan struct{})
				r.tap.onAcquire(fault{kind: lateRequest, wait: send, done: done, err: status.Error(code, "lost by the test")})
				if err := tryOnce(t, l, queue); err != nil {
					t.Fatal(err)
				}
				release(t, l)
				close(send)
				<-done
				return 0
			})
		}
		check("second attempt released", func(t *testing.T, r *rig, l *lock) int {
			arrive := r.lateAttempt(l, queue)
			if err := tryOnce(t, l, queue); err != nil {
				t.Fatal(err)
			}
			release(t, l)
			arrive()
			return 0
		})
	}
	t.Run("Acquire/second attempt found the lock held", func(t *testing.T) {
		r := newRig(t)
		p := r.peer()
		holder := p.take("a")
		l := r.lock("a")
		arrive := r.lateAttempt(l, false)
		_, err := l.Acquire(bounded(t))
		wantErr(t, "second Acquire", err, driver.ErrHeld)
		release(t, holder)
		arrive()
		if keys := r.entries("a"); len(keys) != 0 {
			t.Fatalf("entries: %v", keys)
		}
	})
}

// Somebody deletes the key of a held lock. A late copy of the acquire request puts the key
// again, behind that of the next holder. The first holder must still notice the loss.
func TestLateCopyRestoresDeletedKey(t *testing.T) {
	r := newRig(t)
	lost := make(chan error, 1)
	l := r.lockLost("a", func(err error) { lost <- err })
	send, done := make(chan struct{}), make(chan struct{})
	r.tap.onAcquire(fault{kind: lateRequest, wait: send, done: done, err: status.Error(codes.Unavailable, "lost by the test")})
	if err := tryOnce(t, l, true); err != nil {
		t.Fatal(err)
	}
	if l.revision == 0 {
		t.Fatal("not granted")
	}
	l.grant()
	r.remove(l.key)
	rival := r.peer().take("a")
	close(send)
	<-done
	t.Log(r.entries("a"), l.revision, rival.revision)
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Fatal(err)
	}
	select {
	case <-lost:
	case <-time.After(soon):
		t.Error("two holders at once: the loss of the first was not reported")
	}
}

// Writing an abort key does not make other attempts fail. They need one more transaction
// if they did not know the new revision of the abort key.
func TestAbortKeyDelaysOtherAttempts(t *testing.T) {
	r := newRig(t)
	r.abandonAttempt("a")
	for _, known := range []bool{true, false} {
		if !known {
			r.lease.Load().aborts[bucketOf("a")].Store(0)
		}
		r.tap.reset()
		l := r.take("a")
		if n, want := r.tap.counts()["Txn"], map[bool]int{true: 1, false: 2}[known]; n != want {
			t.Errorf("revision known: %t: %d transactions, want %d", known, n, want)
		}
		release(t, l)
	}
	// An attempt also succeeds after somebody has deleted the abort key.
	r.remove(r.abort(r.leaseID(), bucketOf("a")))
	release(t, r.take("a"))

	// While the transaction is under way, an attempt at another name is abandoned. The
	// first name shares the abort key, and the second does not.
	for _, other := range []string{sameBucket("a"), "b"} {
		for _, queue := range []bool{false, true} {
			r.tap.reset()
			abandoned := fault{kind: slowRequest, between: func() { r.abandonAttempt(other) }}
			r.tap.onAcquire(abandoned)
			l := r.lock("a")
			if err := tryOnce(t, l, queue); err != nil {
				t.Fatal(err)
			}
			// Two transactions belong to the other name: its attempt, and its release.
			want := 3
			if bucketOf(other) == bucketOf("a") {
				want++
			}
			if n := r.tap.counts()["Txn"]; n != want {
				t.Errorf("attempt at %s abandoned, queue: %t: %d transactions, want %d", other, queue, n, want)
			}
			if !queue {
				r.tap.onAcquire(abandoned)
				r.refused("a")
			}
			release(t, l)
		}
	}
}

func TestFewAttemptsGiveUpAtOnce(t *testing.T) {
	r := newRig(t)
	abandoned, held := r.lock("a"), r.take("b")
	arrive := r.lateAttempt(abandoned, false)
	defer arrive()
	for range maxAborting {
		r.aborting <- struct{}{}
	}
	release(t, held)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	wantErr(t, "beside too many others", abandoned.Release(ctx), context.DeadlineExceeded)
	<-r.aborting
	wantErr(t, "after one of them", abandoned.Release(bounded(t)), driver.ErrNotHeld)
}

// The number of abort keys has a limit even if a Client abandons attempts at more and more
// names, such as names that contain IDs. No abort key is left after the end of the lease.
func TestAbortKeysAreBounded(t *testing.T) {
	r := newRig(t)
	for i := range 3 * buckets {
		r.abandonAttempt(fmt.Sprint("order-", i))
	}
	count := func() int64 {
		resp, err := r.cli.Get(bounded(t), r.prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			t.Fatal(err)
		}
		return resp.Count
	}
	if n := count(); n == 0 || n > buckets {
		t.Errorf("%d keys after %d abandoned attempts, want 1 to %d", n, 3*buckets, buckets)
	}
	if err := r.End(bounded(t)); err != nil {
		t.Fatal(err)
	}
	if n := count(); n != 0 {
		t.Errorf("%d keys after the end of the lease, want 0", n)
	}
}

// If the lease is revoked during an attempt, the key of the attempt is deleted with it.
func TestLeaseRevokedDuringAttempt(t *testing.T) {
	for _, queue := range []bool{false, true} {
		r := newRig(t)
		r.tap.onAcquire(fault{kind: slowRequest, between: r.revoke})
		wantErr(t, "revoked before the request", tryOnce(t, r.lock("a"), queue), driver.ErrNotHeld)

		r.open(long)
		l := r.lock("a")
		r.tap.onAcquire(fault{kind: slowReply, between: r.revoke})
		if err := tryOnce(t, l, queue); err != nil {
			t.Errorf("revoked before the reply: %v", err)
		}
		wantErr(t, "Release", l.Release(bounded(t)), driver.ErrNotHeld)

		r.open(long)
		l = r.lock("a")
		arrive := r.lateAttempt(l, queue) // its abort key needs the lease
		r.revoke()
		wantErr(t, "Release of an attempt without a reply", l.Release(bounded(t)), driver.ErrNotHeld)
		arrive()
	}
}

// If the reply to Enqueue is lost while another owner holds the lock, the next call finds
// the same place in the queue.
func TestEnqueueReplyLostWhileHeld(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	holder := r.peer().take("a")
	l := r.lock("a")
	r.tap.onAcquire(fault{kind: loseReply})
	if tryOnce(t, l, true) == nil {
		t.Fatal("the attempt should have failed")
	}
	w := enqueue(t, l)
	waiting(t, w)
	if keys := r.entries("a"); len(keys) != 2 {
		t.Fatalf("entries: %v", keys)
	}
	release(t, holder)
	granted(t, w, soon)
}

// An unanswered Release has deleted the key, and then the lease ends. So the next Release
// returns nil, not ErrNotHeld.
func TestReleaseAfterLeaseEnded(t *testing.T) {
	r := newRig(t)
	l := r.lock("a")
	r.tap.onAcquire(fault{kind: loseReply, err: status.Error(codes.Unavailable, "lost by the test")})
	acquire(t, l)
	r.tap.once("Txn", fault{kind: loseReply})
	if err := l.Release(bounded(t)); err == nil || errors.Is(err, driver.ErrNotHeld) {
		t.Fatalf("Release without reply: %v", err)
	}
	if keys := r.entries("a"); len(keys) != 0 {
		t.Fatal("Release has not deleted the key")
	}
	r.revoke()
	if err := l.Release(bounded(t)); err != nil {
		t.Errorf("second Release: %v, want nil", err)
	}
}

// If a release was never sent, it cannot have deleted the key. So a missing key is a loss.
func TestReleaseNotSent(t *testing.T) {
	r := newRig(t)
	l := r.take("a")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	wantErr(t, "Release", l.Release(ctx), context.Canceled)
	r.remove(l.key)
	wantErr(t, "Release", l.Release(bounded(t)), driver.ErrNotHeld)
}

// If the reply to a lease request is lost, OpenSession gets a new lease with another ID.
// The first request may still be on its way. With the same ID, it could restore the lease
// after its end.
func TestLeaseReplyLost(t *testing.T) {
	r := newRig(t)
	old := r.leaseID()
	first := true
	r.tap.set(func(_ string, req any) fault {
		if grant, ok := req.(*etcdserverpb.LeaseGrantRequest); !ok || !first {
			return fault{}
		} else if grant.ID != 0 {
			t.Errorf("the request contains the lease ID %x, but the server must choose it", grant.ID)
		}
		first = false
		return fault{kind: loseReply, err: status.Error(codes.Unavailable, "lost by the test")}
	})
	before := time.Now()
	r.open(long)
	if first || r.leaseID() == old || r.TTL != long || r.From.Before(before) {
		t.Errorf("lost reply: %t, same lease: %t, TTL %v, From %v before the call", !first, r.leaseID() == old, r.TTL, before.Sub(r.From))
	}
}

// The session survives a keepalive that fails, because it gets no reply or its
// connection breaks.
func TestKeepaliveFails(t *testing.T) {
	t.Parallel()
	r, _, px := proxied(t)
	px.CutReplies()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	renewed := make(chan error, 1)
	go func() {
		_, err := r.Renew(ctx)
		renewed <- err
	}()
	eventually(t, soon, "the keepalive is sent", func() bool { return r.tap.counts()["send LeaseKeepAliveRequest"] > 0 })
	cancel()
	eventually(t, soon, "Renew returns", func() bool { return len(renewed) > 0 })
	wantErr(t, "Renew without a reply", <-renewed, context.Canceled)
	px.Heal()
	// The delayed answer arrives now. Renew must not use it for the next request.
	before := time.Now()
	if e, err := r.Renew(bounded(t)); err != nil || e.From.Before(before) {
		t.Errorf("Renew after a lost reply: %+v, %v", e, err)
	}
	px.Reset()
	eventually(t, soon, "renewed after a reset", func() bool { _, err := r.Renew(bounded(t)); return err == nil })
}

// If a session ends during a renewal, the renewal is not repeated.
func TestEndStopsRenewals(t *testing.T) {
	r, _, px := proxied(t)
	px.CutReplies()
	renewed := make(chan error, 1)
	go func() {
		_, err := r.Renew(t.Context())
		renewed <- err
	}()
	eventually(t, soon, "the keepalive is sent", func() bool { return r.tap.counts()["send LeaseKeepAliveRequest"] > 0 })
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := r.End(ctx); err == nil || errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("End without a reply: %v", err)
	}
	select {
	case err := <-renewed:
		wantErr(t, "Renew", err, context.Canceled)
	case <-time.After(soon):
		t.Fatal("Renew has not returned after End")
	}
}

// The TTL counts from the time before the request was sent, even if the reply is late.
func TestExpiryCountsFromSendTime(t *testing.T) {
	t.Parallel()
	r, _, px := proxied(t)
	const delay = 100 * time.Millisecond // each way
	px.Delay(delay)
	check := func(what string, began time.Time, e driver.Expiry) {
		t.Helper()
		if now := time.Now(); e.From.Before(began) || now.Sub(e.From) < 2*delay {
			t.Errorf("%s took %v, at least %v of that on the network, but the TTL counts from %v after the start", what, now.Sub(began), 2*delay, e.From.Sub(began))
		}
	}
	began := time.Now()
	r.open(long)
	check("a grant", began, r.Expiry)
	began = time.Now()
	e, err := r.Renew(bounded(t))
	if err != nil {
		t.Fatal(err)
	}
	check("a keepalive", began, e)
	if e.TTL != long {
		t.Errorf("Renew returned a TTL of %v, want %v", e.TTL, long)
	}
}

// Several clients compete for a lock. Their requests and replies get lost or arrive late,
// and their contexts end at random times. There must never be two holders, numbers must
// grow from holder to holder, and no key may be left.
func TestRandomFaults(t *testing.T) {
	tier.Slow(t)
	dice := expect.NewDice(t)
	r := newRig(t).withTimeouts()
	var grants, abandons atomic.Int64
	var holders exclusion.Holders
	var tokens exclusion.Tokens
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
	defer cancel()
	// releaseWithRetry calls Release until it succeeds. ErrNotHeld is an error if l was
	// granted.
	releaseWithRetry := func(l *lock, granted bool) {
		for range 100 {
			err := l.Release(t.Context())
			if err == nil || !granted && errors.Is(err, driver.ErrNotHeld) {
				return
			}
			if errors.Is(err, driver.ErrNotHeld) {
				t.Errorf("Release: %v", err)
				return
			}
		}
		t.Error("Release: no success in 100 attempts")
	}
	hold := func(l *lock, number uint64) {
		if err := errors.Join(holders.Enter(), tokens.Next(distlock.Token(number))); err != nil {
			t.Error(err)
		}
		grants.Add(1)
		time.Sleep(time.Duration(dice.IntN(300)) * time.Microsecond)
		holders.Leave()
		releaseWithRetry(l, true)
	}
	contend := func(b *rig) {
		for ctx.Err() == nil {
			l := b.lock("a")
			actx, acancel := context.WithTimeout(t.Context(), time.Duration(dice.IntN(20)+1)*time.Millisecond)
			var number uint64
			var ok bool
			var err error
			if dice.IntN(4) == 0 {
				number, err = l.Acquire(actx)
				ok = err == nil
			} else {
				number, ok, err = l.Enqueue(actx)
				if err != nil && actx.Err() == nil && dice.IntN(2) == 0 {
					number, ok, err = l.Enqueue(actx) // repeat the attempt
				}
				if err == nil && !ok {
					number, err = l.Wait(actx)
					ok = err == nil
				}
			}
			acancel()
			switch {
			case ok:
				hold(l, number)
			case errors.Is(err, driver.ErrNotHeld):
				t.Errorf("an attempt ended with %v", err)
			case !errors.Is(err, driver.ErrHeld):
				abandons.Add(1)
				releaseWithRetry(l, false)
			}
		}
	}
	other := sameBucket("a")
	disturb := func(b *rig) { // keeps changing the abort key of "a"
		for ctx.Err() == nil {
			l := b.lock(other)
			actx, acancel := context.WithTimeout(t.Context(), time.Duration(dice.IntN(5)+1)*time.Millisecond)
			if _, err := l.Acquire(actx); !errors.Is(err, driver.ErrHeld) {
				releaseWithRetry(l, err == nil)
			}
			acancel()
		}
	}
	var wg sync.WaitGroup
	rigs := []*rig{r, r.peer(), r.peer(), r.peer()}
	for _, b := range rigs {
		b.tap.set(func(method string, _ any) fault {
			if method != "Txn" || ctx.Err() != nil {
				return fault{}
			}
			// The driver repeats a request after the first of these errors, but not after the
			// second.
			err := []error{status.Error(codes.Unavailable, "lost by the test"), errLost}[dice.IntN(2)]
			switch dice.IntN(12) {
			case 0:
				return fault{kind: loseRequest, err: err}
			case 1:
				return fault{kind: loseReply, err: err}
			case 2:
				arrive := make(chan struct{})
				time.AfterFunc(time.Duration(dice.IntN(100))*time.Millisecond, func() { close(arrive) })
				return fault{kind: lateRequest, wait: arrive, done: make(chan struct{}), err: err}
			}
			return fault{}
		})
		for range 2 {
			wg.Go(func() { contend(b) })
		}
		wg.Go(func() { disturb(b) })
		wg.Go(func() { // each renewal also checks the keys of held locks
			for ctx.Err() == nil {
				// After a check that has not succeeded, a renewal depends on its own; see TestRenewalsNeedTheKeys.
				needsCheck := b.unchecked.Load()
				if _, err := b.Renew(t.Context()); err != nil && !(needsCheck && errors.Is(err, errLost)) {
					t.Errorf("Renew: %v", err)
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	wg.Wait()
	for _, b := range rigs {
		b.tap.late.Wait()
	}
	t.Logf("%d grants, %d abandoned", grants.Load(), abandons.Load())
	if grants.Load() == 0 || abandons.Load() == 0 {
		t.Errorf("%d grants and %d abandoned attempts, want some of both", grants.Load(), abandons.Load())
	}
	for _, name := range []string{"a", other} {
		if keys := r.entries(name); len(keys) > 0 {
			t.Errorf("keys left in the queue: %v", slices.Sorted(slices.Values(keys)))
		}
	}
}
