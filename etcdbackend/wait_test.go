package etcdbackend

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"example.com/distlock/driver"
	"example.com/distlock/internal/share"
)

// The watch notifies the next waiter, however the holder's key was removed.
func TestWatchReportsEveryKindOfRemoval(t *testing.T) {
	t.Parallel()
	for what, remove := range map[string]func(h *rig, l *lock){
		"delete": func(h *rig, l *lock) { h.remove(l.key) },
		"guarded delete": func(h *rig, l *lock) {
			resp, err := h.cli.Txn(t.Context()).If(clientv3.Compare(clientv3.CreateRevision(l.key), ">", 0)).Then(clientv3.OpDelete(l.key)).Commit()
			if err != nil || !resp.Succeeded {
				t.Fatal(resp, err)
			}
		},
		"revoke": func(h *rig, _ *lock) { h.revoke() },
	} {
		t.Run(what, func(t *testing.T) {
			r := newRig(t).withoutPolls()
			h := r.peer()
			l := h.take("a")
			w := r.watch("a")
			waiting(t, w)
			remove(h, l)
			granted(t, w, soon)
		})
	}
}

// A release wakes only one of many waiters. So does a waiter that leaves the queue.
func TestReleaseWakesOneWaiter(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	p := r.peer()
	l := r.take("a")
	const n = 100
	var ws []waiter
	for range n {
		ws = append(ws, p.queue("a"))
	}
	reads := func() int { return p.tap.counts()["Txn"] }
	watches := func() int { return p.tap.counts()["send WatchRequest"] }
	eventually(t, soon, "all waiters watch their predecessors", func() bool { return watches() == n && reads() == 2*n })
	waiting(t, ws[0])
	p.tap.reset()
	// The server sends an event just before reads can see its revision. A waiter whose read comes in between
	// repeats it through the leader.
	var first, repeated atomic.Int32
	p.tap.set(func(_ string, req any) fault {
		if txn, ok := req.(*etcdserverpb.TxnRequest); ok {
			if read := txn.Success[0].GetRequestRange(); read != nil && !read.Serializable {
				repeated.Add(1)
			} else {
				first.Add(1)
			}
		}
		return fault{}
	})
	// One transaction leaves the queue, one finds the next waiter's new predecessor, and one follows the new watch.
	ws[n/2].leave()
	eventually(t, soon, "the next waiter has a new watch", func() bool { return first.Load() == 3 && watches() > 0 })
	release(t, l)
	granted(t, ws[0], soon)
	time.Sleep(200 * time.Millisecond)
	if first.Load() > 4 || repeated.Load() > 2 {
		t.Errorf("two removals caused %d transactions and %d repeated reads, want 4 and at most 2", first.Load(), repeated.Load())
	}
}

// The client library closes a stream with its last watch. The stream stays open because
// the driver leaves one watch open.
func TestNextWaiterReusesStream(t *testing.T) {
	r := newRig(t)
	p := r.peer()
	queue := func() waiter {
		p.tap.reset()
		w := p.queue("a")
		eventually(t, soon, "the waiter watches its predecessor", func() bool { return p.tap.counts()["send WatchRequest"] > 0 })
		return w
	}
	l := r.take("a")
	for i := range 4 {
		w := queue()
		if i > 0 && p.tap.counts()["Watch"] > 0 {
			t.Error("a waiter opened another stream")
		}
		release(t, l)
		granted(t, w, soon)
		release(t, w.lock)
		l = r.take("a")
	}
}

// Waiters share a stream even if their contexts contain different gRPC metadata, like the
// contexts of requests to a gRPC server.
func TestWaitersShareStream(t *testing.T) {
	r := newRig(t)
	r.peer().take("a")
	r.tap.reset()
	for i := range 5 {
		ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(t.Context(), "request-id", string(rune('a'+i))))
		defer cancel()
		l := r.lock("a")
		if _, _, err := l.Enqueue(ctx); err != nil {
			t.Fatal(err)
		}
		go func() { _, _ = l.Wait(ctx) }()
	}
	eventually(t, soon, "all waiters watch their predecessors", func() bool { return r.tap.counts()["send WatchRequest"] >= 5 })
	if n := r.tap.counts()["Watch"]; n > 1 {
		t.Errorf("%d streams for 5 waiters of one client", n)
	}
}

// compact makes the server forget its history before revision. Another test may have done that already.
func (r *rig) compact(revision int64) {
	r.t.Helper()
	if _, err := r.cli.Compact(bounded(r.t), revision); err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
		r.t.Fatal(err)
	}
}

// A waiter is disconnected while the lock is released, and while the server compacts the
// revision of the release. When the waiter is connected again, it gets the lock.
func TestWatchInterrupted(t *testing.T) {
	t.Parallel()
	r, p, px := proxied(t)
	r.withoutPolls()
	l := p.take("a")
	w := r.watch("a")
	px.Refuse()
	px.Reset()
	release(t, l)
	resp, err := p.cli.Put(bounded(t), p.version(), layoutVersion)
	if err != nil {
		t.Fatal(err)
	}
	p.compact(resp.Header.Revision)
	px.Heal()
	eventually(t, soon, "the waiter gets the lock", func() bool {
		select {
		case res := <-w.result:
			if res.err == nil {
				return true
			}
			w = wait(t, w.lock) // as distlock does after an error
		default:
		}
		return false
	})
}

// The predecessor's key is deleted after the server has read it, and before the waiter
// gets the reply.
func TestPredecessorDeletedBeforeReply(t *testing.T) {
	t.Parallel()
	p := newRig(t).withoutPolls()
	r, cost := p.counted()
	for _, enqueue := range []bool{true, false} {
		holder, l := p.take("a"), r.lock("a")
		if !enqueue {
			if err := tryOnce(t, l, true); err != nil {
				t.Fatal(err)
			}
		}
		r.tap.once("Txn", fault{kind: slowReply, between: func() {
			before := cost.events.Load()
			release(t, holder)
			if !enqueue { // only Wait has a watch
				eventually(t, soon, "the watch reports the deletion", func() bool { return cost.events.Load() > before })
			}
		}})
		if enqueue {
			if err := tryOnce(t, l, true); err != nil {
				t.Fatal(err)
			}
		}
		granted(t, wait(t, l), soon)
		release(t, l)
	}
}

// A waiter learns of a release, but cannot read the queue. It reads the queue again when Wait
// is called again, without waiting for another change.
func TestReadFailsAfterRelease(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	l := r.peer().take("a")
	w := r.watch("a")
	r.tap.once("Txn", fault{kind: loseRequest})
	release(t, l)
	if res := <-w.result; res.err == nil {
		t.Fatal("Wait returned no error, although its request was lost")
	}
	granted(t, wait(t, w.lock), soon)
}

// If a watch reports nothing although all other requests work, the waiter still gets the
// lock after some seconds.
func TestSilentWatch(t *testing.T) {
	t.Parallel()
	for _, mute := range []silence{noEvents, noReplies} {
		t.Run(string(mute), func(t *testing.T) {
			t.Parallel()
			r := newRig(t).withTimeouts()
			l := r.peer().take("a")
			r.tap.mute.Store(mute)
			w := r.queue("a")
			waiting(t, w)
			release(t, l)
			granted(t, w, soon)
		})
	}
}

// If a watch stream stops working, later waiters use a new one, although an earlier waiter keeps it open.
func TestSilentStreamIsReplaced(t *testing.T) {
	t.Parallel()
	p := newRig(t)
	var opened, silenced atomic.Int32 // numbers of streams
	mute := func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		n := opened.Add(1)
		st, err := open(ctx, desc, cc, method, opts...)
		return interceptedStream{st, func(_ any, get func() error) error {
			for {
				if err := get(); err != nil || n > silenced.Load() {
					return err
				}
			}
		}}, err
	}
	r := newRigOn(t, p.cli.Endpoints(), p.prefix, func(cfg *clientv3.Config) {
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainStreamInterceptor(mute))
	}).withoutPolls().withTimeouts()
	p.take("earlier")
	r.watch("earlier")
	silenced.Store(opened.Load())

	l := p.take("a")
	w := r.queue("a")
	eventually(t, soon, "the waiter opens another stream", func() bool { return opened.Load() > silenced.Load() })
	waiting(t, w)
	release(t, l)
	granted(t, w, soon)
}

// Exclusive waiters and readers share polls. A poll that finds a change harms none of the others in it.
func TestIdleWaitersSharePolls(t *testing.T) {
	t.Parallel()
	r := newRig(t).withQuickPolls()
	held := r.peer().take("a")
	r.tap.mute.Store(noEvents)
	first, second, reader := r.queue("a"), r.queue("a"), r.queueShared(share.Unlimited)
	for range 10 {
		r.queue("a")
	}
	var shared atomic.Bool
	r.tap.set(func(_ string, req any) fault {
		if txn, _ := req.(*etcdserverpb.TxnRequest); len(txn.GetCompare()) > 2 { // each waiter has two
			shared.Store(true)
		}
		return fault{}
	})
	eventually(t, soon, "one request checks several waiters", shared.Load)
	r.remove(second.key)
	ended(t, second, soon, driver.ErrNotHeld)
	waiting(t, first)
	release(t, held)
	granted(t, first, soon)
	release(t, first.lock)
	granted(t, reader, soon)
}

// The predecessor leaves the queue, and the same client joins it again with the same key,
// but behind the waiter. A waiter without a working watch must not wait for that key.
func TestPredecessorJoinsAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	p := r.peer()
	l := p.take("a")
	r.tap.mute.Store(noEvents)
	w := r.queue("a")
	waiting(t, w)
	release(t, l)
	again := p.queue("a")
	if again.key != l.key {
		t.Errorf("the key %s is not that of the last attempt, %s", again.key, l.key)
	}
	granted(t, w, soon)
	release(t, w.lock)
	granted(t, again, soon)
}

// When a waiter gives up, the one behind it does not download the queue.
func TestFindPredecessorInLongQueue(t *testing.T) {
	p := newRig(t)
	var keys atomic.Int64
	r := newRigOn(t, p.cli.Endpoints(), p.prefix,
		editReplies(func(r *etcdserverpb.RangeResponse) { keys.Add(int64(len(r.Kvs))) }),
		editReplies(func(r *etcdserverpb.TxnResponse) {
			for _, result := range r.Responses {
				keys.Add(int64(len(result.GetResponseRange().GetKvs())))
			}
		}))
	queue := make([]*lock, 20)
	for i := range queue {
		queue[i] = r.lock("a")
		if err := tryOnce(t, queue[i], true); err != nil {
			t.Fatal(err)
		}
	}
	release(t, queue[18])
	keys.Store(0)
	l := queue[19]
	if err := l.findPredecessor(bounded(t), 0); err != nil || string(l.predecessor.GetKey()) != queue[17].key || keys.Load() > 3 {
		t.Errorf("found %v and %v with %d keys, want %s with at most 3", l.predecessor, err, keys.Load(), queue[17].key)
	}
}

// The server compacts the revision at which a watch began, and the watch has to resume. The waiter
// keeps its place, and learns of the release from a new watch.
func TestCompactionWhileWaiting(t *testing.T) {
	t.Parallel()
	r, p, px := proxied(t)
	r.withoutPolls()
	l := p.take("a")
	w := r.watch("a")
	release(t, p.take("other"))
	p.compact(p.take("other").revision)
	r.tap.reset()
	px.Reset()
	eventually(t, soon, "the waiter reads the queue again", func() bool { return r.tap.counts()["Txn"] > 0 })
	waiting(t, w)
	release(t, l)
	granted(t, w, soon)
	release(t, w.lock)
	p.take("a")
}

func TestReleaseWakesNoWaiterOfSimilarName(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	p := r.peer()
	l := r.take("job")
	w := p.queue("job")
	eventually(t, soon, "the waiter has read the queue", func() bool { return p.tap.counts()["Txn"] == 2 })
	waiting(t, w)
	p.tap.reset()
	for _, name := range []string{"job1", "job/1", "jo"} {
		release(t, r.take(name))
	}
	waiting(t, w)
	if n := p.tap.counts()["Txn"]; n > 0 {
		t.Errorf("the waiter has read its queue %d times", n)
	}
	release(t, l)
	granted(t, w, soon)
}

// If a waiter leaves the middle of the queue, the next one does not get the lock yet.
func TestWaiterLeavesMiddleOfQueue(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l := r.take("a")
	middle := r.queue("a")
	last := r.peer().queue("a")
	waiting(t, last)
	middle.leave()
	waiting(t, last)
	release(t, l)
	granted(t, last, soon)
}

func TestWaiterKeyDeleted(t *testing.T) {
	t.Parallel()
	r := newRig(t).withQuickPolls()
	r.take("a")
	w := r.peer().queue("a")
	waiting(t, w)
	r.remove(w.key)
	ended(t, w, soon, driver.ErrNotHeld)
}

// After a release, the next waiter asks any member, not the leader.
func TestHandOverNeedsNoQuorumRead(t *testing.T) {
	r := newRig(t).withoutPolls()
	p := r.peer()
	l := r.take("a")
	ws := []waiter{p.watch("a"), p.watch("a")}
	// The server sends an event just before reads can see its revision. So reads wait for the reply to the release.
	var releasing sync.RWMutex
	p.tap.set(func(_ string, req any) (f fault) {
		tx, _ := req.(*etcdserverpb.TxnRequest)
		for _, op := range slices.Concat(tx.GetSuccess(), tx.GetFailure()) {
			if read := op.GetRequestRange(); read != nil {
				if !read.Serializable {
					t.Errorf("quorum read: %v", tx)
				}
				f = fault{kind: slowRequest, between: func() {
					releasing.RLock()
					defer releasing.RUnlock()
				}}
			}
		}
		return f
	})
	handOver := func(l *lock) {
		releasing.Lock()
		defer releasing.Unlock()
		release(t, l)
	}
	for _, w := range ws {
		handOver(l)
		granted(t, w, soon)
		l = w.lock
	}
}

// A member that lags behind may not know yet who has joined or left the queue. Then the
// waiter asks the leader.
func TestMemberLagsBehind(t *testing.T) {
	r := newRig(t)
	l := r.take("a")
	w := r.lock("a")
	if err := tryOnce(t, w, true); err != nil {
		t.Fatal(err)
	}
	r.tap.reset()
	if err := w.findPredecessor(bounded(t), w.revision+1000); err != nil || string(w.predecessor.Key) != l.key {
		t.Errorf("predecessor %v, %v", w.predecessor, err)
	}
	if n := r.tap.counts()["Txn"]; n != 2 {
		t.Errorf("%d reads, want 2: one of any member, and one by quorum", n)
	}
}
