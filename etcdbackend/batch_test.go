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
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock/driver"
)

// occupied is how many requests are in flight before calls wait.
const occupied = 2

// occupy keeps requests in flight, so that later calls wait and share the next request, to
// which f applies. free ends these requests.
func (r *rig) occupy(f fault) (free func()) {
	r.t.Helper()
	block := make(chan struct{})
	unblock := sync.OnceFunc(func() { close(block) })
	r.t.Cleanup(unblock)
	r.conn.Batcher.Slow = time.Hour // so that the requests count as in flight
	r.tap.reset()
	r.tap.set(func(_ string, req any) fault {
		if tx, ok := req.(*etcdserverpb.TxnRequest); ok && tx.Success[0].GetRequestTxn() != nil {
			r.tap.hook = nil
			return f
		}
		return fault{kind: slowRequest, between: func() { <-block }}
	})
	var busy sync.WaitGroup
	for i := range occupied {
		busy.Go(func() { r.take(fmt.Sprint("busy", i)) })
		eventually(r.t, soon, "a request is in flight", func() bool { return r.tap.counts()["Txn"] == i+1 })
	}
	return func() {
		unblock()
		busy.Wait()
		for i := range occupied {
			r.remove(r.entries(fmt.Sprint("busy", i))[0])
		}
	}
}

// together makes calls that share one request, and waits until they return. f applies to
// that request.
func (r *rig) together(f fault, calls ...func()) {
	r.t.Helper()
	free := r.occupy(f)
	var wg sync.WaitGroup
	for i, call := range calls {
		wg.Go(call)
		eventually(r.t, soon, "the call waits", func() bool { return r.conn.Batcher.Waiting() == i+1 })
	}
	free()
	wg.Wait()
}

// takeTogether acquires the locks a, b and c in one request, to which f applies.
func (r *rig) takeTogether(f fault) []*lock {
	r.t.Helper()
	ls := []*lock{r.lock("a"), r.lock("b"), r.lock("c")}
	r.together(f,
		func() { acquire(r.t, ls[0]) },
		func() { granted(r.t, enqueue(r.t, ls[1]), soon) },
		func() { acquire(r.t, ls[2]) })
	for _, l := range ls {
		if keys := r.entries(l.req.Name); !slices.Equal(keys, []string{l.key}) {
			r.t.Errorf("the queue of %s has the keys %v, want %s", l.req.Name, keys, l.key)
		}
	}
	return ls
}

func (r *rig) free(ls []*lock) {
	r.t.Helper()
	for _, l := range ls {
		release(r.t, l)
	}
	for _, l := range ls {
		if keys := r.entries(l.req.Name); len(keys) > 0 {
			r.t.Errorf("keys left in the queue of %s: %v", l.req.Name, keys)
		}
	}
}

func TestBatch(t *testing.T) {
	r := newRig(t)
	before := r.take("before")
	ls := r.takeTogether(fault{})
	if n, want := r.tap.counts()["Txn"], occupied+1; n != want {
		t.Errorf("%d transactions, want %d", n, want)
	}
	next := r.lock("b")
	r.together(fault{},
		func() { release(t, ls[0]) },
		func() { release(t, ls[1]) },
		func() { r.refused("c") })
	number := acquire(t, next)
	if l := ls[1]; l.revision <= before.revision || int64(number) <= l.revision {
		t.Errorf("tokens out of order: %d, %d, %d", before.revision, l.revision, number)
	}
	r.free([]*lock{ls[2], next})
}

// The server checks the conditions of a batch before it applies any of its
// transactions. So two attempts to acquire the same lock could both succeed.
func TestAttemptsAtOneLockShareNoRequest(t *testing.T) {
	r := newRig(t)
	var mu sync.Mutex
	var errs []error
	try := func() {
		_, err := r.lock("a").Acquire(bounded(t))
		mu.Lock()
		defer mu.Unlock()
		errs = append(errs, err)
	}
	r.together(fault{}, func() { r.take("b") }, try, try, try)
	got := slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, driver.ErrHeld) })
	if len(got) != 1 || got[0] != nil {
		t.Errorf("three attempts at one lock: %v, want one success and two times ErrHeld", got)
	}
}

// If a batch has no reply, each caller repeats its own transaction. The first
// copy has no effect if it arrives after the locks were released.
func TestBatchReplyLost(t *testing.T) {
	r := newRig(t)
	lost := status.Error(codes.Unavailable, "lost by the test")
	r.free(r.takeTogether(fault{kind: loseReply, err: lost}))

	send, done := make(chan struct{}), make(chan struct{})
	ls := r.takeTogether(fault{kind: lateRequest, wait: send, done: done, err: lost})
	r.free(ls)
	close(send)
	<-done
	for _, l := range ls {
		if keys := r.entries(l.req.Name); len(keys) > 0 {
			t.Errorf("a late copy has put %v", keys)
		}
	}

	ls = r.takeTogether(fault{})
	r.together(fault{kind: loseReply, err: lost},
		func() { release(t, ls[0]) },
		func() { release(t, ls[1]) },
		func() { release(t, ls[2]) })
}

// stall holds back all transactions until n have been sent or wait for a batch.
func (r *rig) stall(n int) {
	var sent atomic.Int32
	r.tap.set(func(_ string, req any) fault {
		tx, ok := req.(*etcdserverpb.TxnRequest)
		if !ok {
			return fault{}
		}
		if tx.Success[0].GetRequestTxn() == nil {
			sent.Add(1)
		} else {
			sent.Add(int32(len(tx.Success)))
		}
		return fault{kind: slowRequest, between: func() {
			for int(sent.Load())+r.conn.Batcher.Waiting() < n && r.t.Context().Err() == nil {
				time.Sleep(time.Millisecond)
			}
		}}
	})
}

// A server that is slow, or has no leader, must not get each transaction in its own request next.
func TestRepeatsAreBatched(t *testing.T) {
	for _, err := range []error{status.Error(codes.Unavailable, "lost by the test"), rpctypes.ErrGRPCNoLeader} {
		r := newRig(t)
		var calls []func()
		for i := range 10 {
			l := r.take(fmt.Sprint(i))
			calls = append(calls, func() { _ = l.Release(bounded(t)) })
		}
		r.together(fault{kind: loseReply, err: err, between: func() { r.stall(len(calls)) }}, calls...)
		if n, want := r.tap.counts()["Txn"], 2*(occupied+1); n > want {
			t.Errorf("%v: %d requests, want at most %d", err, n, want)
		}
	}
}

// Behind a proxy that balances requests, a batch with many would never get all its answers.
func TestRepeatsForOneNameGoAlone(t *testing.T) {
	r := newRig(t)
	r.take("a")
	free := r.occupy(fault{})
	const n = 20
	var wg sync.WaitGroup
	for range n {
		wg.Go(func() { r.refused("a") })
	}
	eventually(t, soon, "the calls wait", func() bool { return r.conn.Batcher.Waiting() == n })
	var sent atomic.Int32
	var batched atomic.Bool
	r.tap.set(func(method string, _ any) fault {
		if method == "Txn" && sent.Add(1) <= n {
			return fault{kind: loseRequest, err: rpctypes.ErrGRPCNoLeader}
		}
		return fault{kind: slowRequest, between: func() { // the repeats occupy the Batcher until all are made
			for int(sent.Load())+r.conn.Batcher.Waiting() < 2*n && t.Context().Err() == nil {
				time.Sleep(time.Millisecond)
			}
			if r.conn.Batcher.Waiting() > 1 { // the first call has needed no extra request, so it is batched again
				batched.Store(true)
			}
		}}
	})
	free()
	if wg.Wait(); batched.Load() {
		t.Error("the repeats have waited for a batch")
	}
}

// One after the other, the requests for a busy name would time out on a distant server, and so would their repeats.
func TestRequestsOfBatchAreSentAtOnce(t *testing.T) {
	r := newRig(t)
	r.take("a")
	free := r.occupy(fault{})
	const n = 3
	var wg sync.WaitGroup
	for range n {
		wg.Go(func() { r.refused("a") })
	}
	eventually(t, soon, "the calls wait", func() bool { return r.conn.Batcher.Waiting() == n })
	r.stall(n)
	free()
	wg.Wait()
}

// A transaction that the server refuses does not affect the others in the same request.
func TestBatchRefused(t *testing.T) {
	r := newRig(t)
	for _, err := range []error{
		rpctypes.ErrGRPCPermissionDenied, rpctypes.ErrGRPCTooManyOps, rpctypes.ErrGRPCRequestTooLarge,
		status.Error(codes.ResourceExhausted, "grpc: message too large"), // from gRPC itself
	} {
		r.free(r.takeTogether(fault{kind: loseRequest, err: err}))
	}
	l, good := r.take("a"), r.session
	r.open(long)
	bad := r.lock("b")
	r.revoke()
	r.session = good
	r.together(fault{},
		func() { release(t, l) },
		func() {
			_, err := bad.Acquire(bounded(t))
			wantErr(t, "Acquire without a lease", err, driver.ErrNotHeld)
		},
		func() { r.take("c") })

	// A server that runs out of space may apply the request although it returns an error.
	l = r.take("a")
	r.together(fault{kind: loseReply, err: rpctypes.ErrGRPCNoSpace},
		func() { release(t, l) },
		func() { r.take("b") })
}

// A server that was out of space has applied a batch. If it then refuses an attempt's
// own request, distlock must still release the attempt.
func TestBatchAppliedThenRefused(t *testing.T) {
	r := newRig(t)
	ls := []*lock{r.lock("a"), r.lock("b")}
	refuse := func() {
		r.tap.set(func(_ string, req any) fault {
			if !isAcquire(req) {
				return fault{}
			}
			return fault{kind: loseRequest, err: rpctypes.ErrGRPCPermissionDenied}
		})
	}
	try := func(l *lock) func() {
		return func() {
			_, err := l.Acquire(bounded(t))
			if _, permanent := errors.AsType[*driver.PermanentError](err); err == nil || permanent {
				t.Errorf("Acquire: %v, want an error that is not permanent", err)
			}
		}
	}
	r.together(fault{kind: loseReply, err: rpctypes.ErrGRPCNoSpace, between: refuse}, try(ls[0]), try(ls[1]))
	r.tap.set(nil)
	r.free(ls)
}

// A caller whose context ends does not wait for a batch, and does not disturb the
// other callers.
func TestCallerLeavesBatch(t *testing.T) {
	r := newRig(t)
	l := r.lock("a")
	ctx, cancel := context.WithCancel(t.Context())
	left := make(chan struct{})
	r.together(fault{kind: slowReply, between: func() { cancel(); <-left }},
		func() {
			defer close(left)
			_, err := l.Acquire(ctx)
			wantErr(t, "Acquire", err, context.Canceled)
		},
		func() { r.take("b") })
	if !l.maybePut {
		t.Error("the driver does not know that the request may have put the key")
	}
	r.free([]*lock{l})
}

// A caller whose context ends before its transaction is sent has left nothing at the server.
func TestCallerLeavesBeforeRequest(t *testing.T) {
	r := newRig(t)
	r.conn.Nearby = time.Hour // on a busy machine the server seems distant, and the call would go on without its caller
	l := r.lock("a")
	free := r.occupy(fault{})
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error)
	go func() {
		_, err := l.Acquire(ctx)
		result <- err
	}()
	eventually(t, soon, "the call waits", func() bool { return r.conn.Batcher.Waiting() == 1 })
	cancel()
	wantErr(t, "Acquire", <-result, context.Canceled)
	if l.maybePut {
		t.Error("the request was not sent, but the driver believes that it may have put the key")
	}
	free()
}
