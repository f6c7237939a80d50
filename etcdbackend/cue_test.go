package etcdbackend

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"example.com/distlock/internal/share"
)

// These tests count what waiting costs, and check the announcements that keep the cost low.

// A cost is what a client has caused since the last reset.
type cost struct {
	mu       sync.Mutex
	requests int
	keys     int // the most that the server has visited for one request, whether or not it has returned them
	events   atomic.Int64
}

// counted returns a peer of r, and its cost.
func (r *rig) counted() (*rig, *cost) {
	c := &cost{}
	p := newRigOn(r.t, r.cli.Endpoints(), r.prefix,
		editReplies(func(r *pb.WatchResponse) { c.events.Add(int64(len(r.Events))) }),
		func(cfg *clientv3.Config) {
			cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainUnaryInterceptor(c.unary))
		})
	p.conn.PollInterval = r.conn.PollInterval
	return p, c
}

func (c *cost) unary(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, cc, opts...)
	keys := 0
	switch r := reply.(type) {
	case *pb.RangeResponse:
		keys = int(r.Count)
	case *pb.TxnResponse:
		keys = len(req.(*pb.TxnRequest).Compare)
		for _, result := range r.Responses {
			keys += int(result.GetResponseRange().GetCount())
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests, c.keys = c.requests+1, max(c.keys, keys)
	return err
}

// take returns the numbers of requests and keys, and resets them.
func (c *cost) take() (requests, keys int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	requests, keys, c.requests, c.keys = c.requests, c.keys, 0, 0
	return requests, keys
}

// crowd puts n sharers into the queue that never wait.
func (r *rig) crowd(n, limit int) {
	for range n {
		r.joinShared(limit)
	}
}

func TestIdleWaiterDoesNotReadTheQueue(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ limit, holders, ahead, maxKeys int }{
		"exclusive":              {share.Exclusive, 1, 8, 2},
		"reader":                 {share.Unlimited, 0, 8, 2},
		"first for a semaphore":  {3, 3, 0, 4},
		"later for a semaphore":  {3, 3, 8, 5},
		"semaphore after writer": {3, 0, 1, 2},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t).withQuickPolls()
			if tt.holders == 0 {
				r.take("a")
			}
			for range tt.holders {
				r.takeShared(tt.limit)
			}
			r.crowd(tt.ahead, tt.limit)
			p, cost := r.counted()
			if tt.limit == share.Exclusive {
				p.queue("a")
			} else {
				p.queueShared(tt.limit)
			}
			r.crowd(8, tt.limit)
			cost.take()
			polls := 0
			eventually(t, soon, "the waiter has checked its place three times", func() bool {
				requests, keys := cost.take()
				if keys > tt.maxKeys {
					t.Fatalf("the server has visited %d keys for one request, want at most %d", keys, tt.maxKeys)
				}
				polls += requests
				return polls >= 3
			})
		})
	}
}

func TestReaderEntersWithoutReadingTheQueue(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	writer := r.take("a")
	r.crowd(8, share.Unlimited)
	p, cost := r.counted()
	w := p.queueShared(share.Unlimited)
	cost.take()
	release(t, writer)
	granted(t, w, soon)
	if requests, keys := cost.take(); requests != 1 || keys > 2 {
		t.Errorf("%d requests, and %d keys for one; want 1 and 2", requests, keys)
	}
}

// A release wakes the first waiter, and its entry wakes the second. The others notice nothing.
func TestReleaseWakesTwoSharers(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	holders := []*lock{r.takeShared(2), r.takeShared(2)}
	front := []waiter{r.queueShared(2), r.queueShared(2), r.queueShared(2)}
	p, cost := r.counted()
	rest := []waiter{p.queueShared(2), p.queueShared(2), p.queueShared(2)}
	cost.take()
	for i, holder := range holders {
		release(t, holder)
		granted(t, front[i], soon)
	}
	waiting(t, front[2])
	if requests, _ := cost.take(); requests > 0 || cost.events.Load() > 0 {
		t.Errorf("two releases have caused %d requests and %d events far behind", requests, cost.events.Load())
	}
	holder := front[1] // front[0] stays, so each waiter needs the announcement of the one before it
	for _, w := range append(front[2:], rest...) {
		release(t, holder.lock)
		granted(t, w, soon)
		holder = w
	}
}

// All places become free at once. The announcements alone let everybody in, however far they look ahead.
func TestAnnouncementsReachAllSharers(t *testing.T) {
	t.Parallel()
	const limit = 8
	r := newRig(t).withoutPolls()
	p := r.peer()
	for range limit {
		p.takeShared(limit)
	}
	var ws []waiter
	for range limit + 1 {
		ws = append(ws, r.queueShared(limit))
	}
	p.revoke()
	for _, w := range ws[:limit] {
		granted(t, w, soon)
	}
	waiting(t, ws[limit])
}

// The waiter ahead has crashed, or is a client that announces nothing. Its lease outlasts the test.
func TestSharerBehindSilentWaiter(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	if r.conn.PollInterval > share.Patience {
		t.Errorf("waiters check their places every %v, want at least every %v", r.conn.PollInterval, share.Patience)
	}
	r.withQuickPolls()
	holders := []*lock{r.takeShared(3), r.takeShared(3), r.takeShared(3)}
	r.crowd(1, 3)
	w := r.queueShared(3)
	release(t, holders[0])
	waiting(t, w)
	release(t, holders[1])
	granted(t, w, soon)
}

// The waiter ahead enters before the watch for it has started.
func TestAnnouncementBeforeWatch(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	holders := []*lock{r.takeShared(2), r.takeShared(2)}
	first, s := r.queueShared(2), r.joinShared(2)
	release(t, holders[0])
	granted(t, first, soon)
	eventually(t, soon, "the entry is announced", func() bool { return r.stored(first.key).Version == 2 })
	w := r.waitShared(s)
	waiting(t, w)
	release(t, holders[1])
	granted(t, w, soon)
}

func (r *rig) stored(key string) *mvccpb.KeyValue {
	r.t.Helper()
	resp, err := r.cli.Get(bounded(r.t), key)
	if err != nil || len(resp.Kvs) != 1 {
		r.t.Fatalf("reading %s: %v, %v", key, resp, err)
	}
	return resp.Kvs[0]
}

// enterAnnouncing lets a sharer of r in, who has a waiter behind it, and applies f to its announcement.
func (r *rig) enterAnnouncing(f fault) *lock {
	r.t.Helper()
	p := r.peer()
	writer, w := p.take("a"), r.queueShared(2)
	p.crowd(1, 2)
	sent := make(chan struct{})
	r.tap.set(func(_ string, req any) fault {
		if !isAnnouncement(req) {
			return fault{}
		}
		r.tap.hook = nil
		close(sent)
		return f
	})
	release(r.t, writer)
	granted(r.t, w, soon)
	select {
	case <-sent:
	case <-bounded(r.t).Done():
		r.t.Fatal("the entry was not announced")
	}
	return w.lock
}

// lateAnnouncement is like enterAnnouncing, but the announcement reaches the server only when arrive is called.
func (r *rig) lateAnnouncement() (l *lock, arrive func()) {
	r.t.Helper()
	wait, done := make(chan struct{}), make(chan struct{})
	l = r.enterAnnouncing(fault{kind: lateRequest, wait: wait, done: done})
	arrive = sync.OnceFunc(func() { close(wait); <-done })
	r.t.Cleanup(arrive)
	return l, arrive
}

// The announcement arrives during a move to a new lease, or after it.
func TestAnnouncementKeepsTheKey(t *testing.T) {
	t.Parallel()
	for _, during := range []bool{true, false} {
		r := newRig(t).withoutPolls()
		l, arrive := r.lateAnnouncement()
		before := r.stored(l.key)
		if during { // the move has read the key
			r.tap.once("Txn", fault{kind: slowReply, between: arrive})
		}
		old := r.changeLease()
		arrive()
		r.revokeLease(old)
		after := r.stored(l.key)
		if after.Version != 3 || after.Lease != int64(r.leaseID()) || after.CreateRevision != l.revision || string(after.Value) != string(before.Value) {
			t.Errorf("%v has become %v, want two more writes that change only the lease, to %d", before, after, r.leaseID())
		}
		if err := r.Remove(bounded(t), "a", uint64(l.revision)); err != nil {
			t.Errorf("Remove: %v", err)
		}
	}
}

func TestLateAnnouncementSparesTheNextAttempt(t *testing.T) {
	t.Parallel()
	r := newRig(t).withoutPolls()
	l, arrive := r.lateAnnouncement()
	release(t, l)
	next := r.takeShared(2)
	arrive()
	if kv := r.stored(l.key); next.key != l.key || kv.Version != 1 {
		t.Errorf("the next attempt has the key %s, and the old one is %v; want the same key, written once", next.key, kv)
	}
}

func TestGrantDoesNotNeedTheAnnouncement(t *testing.T) {
	t.Parallel()
	end := make(chan struct{})
	defer close(end)
	for _, f := range []fault{{kind: slowRequest, between: func() { <-end }}, {kind: loseRequest, err: rpctypes.ErrGRPCNoSpace}} {
		release(t, newRig(t).withoutPolls().enterAnnouncing(f))
	}
}
